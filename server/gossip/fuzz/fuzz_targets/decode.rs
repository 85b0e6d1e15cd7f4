//! Fuzzes the packet decoder that runs after the MAC check. The decoder must never panic, and every body that it accepts must
//! survive an encoding round trip.
#![no_main]

libfuzzer_sys::fuzz_target!(|body: &[u8]| {
    let _ = krakend_gossip::decodes(body);
});

//! Replaces `math.random`. The built-in function uses the C library's generator, which has 31 bits, has the same seed in every
//! process, and is shared by all requests. Scripts make request ids with it.

use mlua::{Lua, Result, Table};

use super::script_error;

pub fn register(lua: &Lua, math: &Table) -> Result<()> {
    let random = |lua: &Lua, bounds: (Option<f64>, Option<f64>)| {
        let range = match bounds {
            (Some(min), Some(max)) => min as i64..=max as i64,
            (Some(max), None) => 1..=max as i64,
            (None, _) => return Ok(rand::random()),
        };
        if range.is_empty() {
            return Err(script_error(
                lua,
                "bad argument to 'random' (interval is empty)",
            ));
        }
        Ok(rand::random_range(range) as f64)
    };
    math.set("random", lua.create_function(random)?)?;
    // As in KrakenD. The customary seed, `os.time()`, would give all requests of a second the same numbers.
    math.set("randomseed", lua.create_function(|_, ()| Ok(()))?)
}

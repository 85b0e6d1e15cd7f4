#!/bin/sh
# Cargo's RUSTC_WORKSPACE_WRAPPER for `cargo xtask fuzz`: adds libFuzzer's coverage counters and overflow checks to our own crates,
# so that dependencies need no second build.
case " $* " in
*" --crate-name krakend_"*)
    exec "$@" -Cdebug-assertions -Coverflow-checks -Ccodegen-units=16 -Copt-level=1 -Cpasses=sancov-module \
        -Cllvm-args=-sanitizer-coverage-level=4 -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
        -Cllvm-args=-sanitizer-coverage-pc-table -Cllvm-args=-sanitizer-coverage-trace-compares
    ;;
*) exec "$@" ;;
esac

//! Writes `app.js` and `app_bg.wasm` for the dashboard's module. This builds in a fraction of the time of `wasm-bindgen-cli`, which
//! pulls in a TLS stack and a test server.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let args: Vec<String> = std::env::args().collect();
    let [_, input, out] = args.as_slice() else {
        return Err("usage: bindgen INPUT OUT".into());
    };
    let mut module = walrus::ModuleConfig::new()
        .generate_name_section(false)
        .generate_producers_section(false)
        .parse(&std::fs::read(input)?)?;
    // Leptos depends on a byte stream library with exports that no script calls. They would keep all the code that they reach.
    let unused = module
        .exports
        .iter()
        .filter(|export| export.name.contains("intounderlying"));
    for id in Vec::from_iter(unused.map(walrus::Export::id)) {
        module.exports.delete(id);
    }
    wasm_bindgen_cli_support::Bindgen::new()
        .input_module("app", module)
        .web(true)?
        .typescript(false)
        .out_name("app")
        .generate(out)?;
    Ok(())
}

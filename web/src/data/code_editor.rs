//! Loads and drives the CodeMirror editor of `editor/src/editor.ts`.

use js_sys::{Array, Function, Promise, Reflect};
use krakend_api::{ConfigurationFormat, Finding};
use wasm_bindgen::closure::Closure;
use wasm_bindgen::{JsCast, JsValue};

/// The editor's JavaScript module.
pub struct CodeEditorModule(JsValue);

/// The callbacks for changes of the text and moves of the caret.
pub struct CodeEditorCallbacks {
    pub on_change: Box<dyn Fn(String)>,
    /// Receives the caret's line and column.
    pub on_cursor: Box<dyn Fn(usize, usize)>,
}

/// A mounted editor. Dropping it removes it from the page.
pub struct CodeEditor {
    instance: JsValue,
    _on_change: Closure<dyn Fn(String)>,
    _on_cursor: Closure<dyn Fn(usize, usize)>,
}

fn call(object: &JsValue, method: &str, arguments: &[JsValue]) -> Result<JsValue, JsValue> {
    let method: Function = Reflect::get(object, &method.into())?.dyn_into()?;
    method.apply(object, &Array::from_iter(arguments))
}

impl CodeEditorModule {
    /// Downloads the module. Returns `None` if this build lacks it, or the manager is unreachable.
    pub async fn load() -> Option<Self> {
        let loading: Promise = call(&js_sys::global(), "loadTextEditor", &[])
            .ok()?
            .dyn_into()
            .ok()?;
        js_sys::futures::JsFuture::from(loading)
            .await
            .ok()
            .map(Self)
    }

    /// Creates an editor in `parent`. The element with the id `summary_id` describes it to screen readers.
    pub fn mount(
        &self,
        parent: &web_sys::Element,
        summary_id: &str,
        text: &str,
        callbacks: CodeEditorCallbacks,
    ) -> Option<CodeEditor> {
        let (on_change, on_cursor) = (
            Closure::wrap(callbacks.on_change),
            Closure::wrap(callbacks.on_cursor),
        );
        let class: Function = Reflect::get(&self.0, &"TextEditor".into())
            .ok()?
            .dyn_into()
            .ok()?;
        let arguments = Array::of5(
            parent,
            &text.into(),
            &summary_id.into(),
            on_change.as_ref(),
            on_cursor.as_ref(),
        );
        Some(CodeEditor {
            instance: Reflect::construct(&class, &arguments).ok()?,
            _on_change: on_change,
            _on_cursor: on_cursor,
        })
    }
}

impl CodeEditor {
    pub fn set_text(&self, text: &str) {
        self.call("setText", &[text.into()]);
    }

    pub fn set_format(&self, format: &ConfigurationFormat) {
        self.call(
            "setFormat",
            &[serde_json::to_string(format).unwrap_or_default().into()],
        );
    }

    pub fn set_findings(&self, findings: &[Finding]) {
        self.call(
            "setFindings",
            &[serde_json::to_string(findings).unwrap_or_default().into()],
        );
    }

    /// Moves the caret, scrolls to it and takes the focus.
    pub fn go_to(&self, line: usize, column: usize) {
        self.call("goTo", &[line.into(), column.into()]);
    }

    fn call(&self, method: &str, arguments: &[JsValue]) {
        if let Err(error) = call(&self.instance, method, arguments) {
            leptos::logging::error!("the text editor failed in {method}: {error:?}");
        }
    }
}

impl Drop for CodeEditor {
    fn drop(&mut self) {
        self.call("destroy", &[]);
    }
}

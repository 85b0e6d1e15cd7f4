//! One input of the form, with its label, help and findings. Its element id is the JSON pointer of its value.

use super::FormState;
use crate::data::browser;
use crate::pages::configuration::check::severity_style;
use crate::pure::endpoint_form;
use crate::pure::json_edit::{JsonEdit, JsonPath};
use crate::ui::mark::MarkIcon;
use krakend_api::FormatKey;
use leptos::html::Input;
use leptos::prelude::*;
use serde_json::Value;

/// One key of one object in the draft.
#[derive(Clone, Copy)]
struct FieldBinding {
    form: FormState,
    path: StoredValue<JsonPath>,
    key: StoredValue<FormatKey>,
    /// The value as text, or `None` if only the editor can change it.
    text: Memo<Option<String>>,
}

impl FieldBinding {
    fn pointer(self) -> String {
        self.path.read_value().pointer()
    }

    /// Stores a value, or removes the key.
    fn set(self, value: Option<Value>) {
        // Unmounting a focused input fires its `change` event.
        if let Some(path) = self.path.try_get_value() {
            self.form
                .edit(&path, &value.map_or(JsonEdit::Remove, JsonEdit::Set));
        }
    }

    fn parse(self, text: &str) -> Option<Value> {
        self.key
            .try_with_value(|key| endpoint_form::from_input(&key.kind, text))?
    }
}

/// Renders the input for `key` of the object at `owner`, if the key has a field.
pub fn input(form: FormState, owner: &JsonPath, key: &FormatKey) -> Option<AnyView> {
    let field = key.field.clone()?;
    let path = StoredValue::new(owner.key(&key.name));
    let text = Memo::new(move |_| form.with(&path.read_value(), endpoint_form::to_input));
    let binding = FieldBinding {
        form,
        path,
        key: StoredValue::new(key.clone()),
        text,
    };
    let pointer = binding.pointer();
    let is_flag = key.kind == "flag";
    let control = match () {
        () if is_flag => checkbox(binding),
        () if key.choices.is_empty() => text_input(binding, &field.example),
        () => select(binding),
    };
    let separator = (key.kind == "texts").then_some(" Separate several with commas.");
    Some(view! {
        <div class="form-field" class:flag=is_flag>
            <label for=pointer.clone()>{field.label}</label>
            {control}
            <div id=format!("{pointer}#help")><p class="note">{field.help} {separator}</p> {findings(form, pointer.clone(), true)}</div>
        </div>
    }.into_any())
}

fn text_input(binding: FieldBinding, example: &str) -> AnyView {
    let element = NodeRef::<Input>::new();
    Effect::new(move |_| {
        let (Some(element), text) = (element.get(), binding.text.get()) else {
            return;
        };
        let text = text.unwrap_or_else(|| "Change this value in the editor".to_owned());
        // Leave equivalent text alone, such as a list with a comma that the user has just typed.
        if binding.parse(&element.value()) != binding.parse(&text) {
            element.set_value(&text);
        }
    });
    // An emptied key is removed only when the user leaves the field, so that retyping it does not move it in the document.
    // `change` cannot be used for that: it does not fire if a field that was empty is typed in and emptied again.
    let is_edited = StoredValue::new(false);
    let on_input = move |event| {
        is_edited.set_value(true);
        let empty = binding
            .key
            .with_value(|key| endpoint_form::empty_value(&key.kind));
        binding.set(binding.parse(&event_target_value(&event)).or(empty));
    };
    let on_blur = move |event| {
        if is_edited.try_update_value(std::mem::take) == Some(true)
            && binding.parse(&event_target_value(&event)).is_none()
        {
            binding.set(None);
        }
    };
    let pointer = binding.pointer();
    view! {
        <div class="field">
            <input node_ref=element id=pointer.clone() data-testid=pointer.clone() aria-describedby=format!("{pointer}#help") placeholder=format!("e.g. {example}")
                readonly=move || binding.text.with(Option::is_none) autocomplete="off" autocapitalize="off" spellcheck="false" on:input=on_input on:blur=on_blur />
        </div>
    }
    .into_any()
}

fn select(binding: FieldBinding) -> AnyView {
    let options = move || {
        let current = binding.text.get().unwrap_or_default();
        let mut choices = binding.key.with_value(|it| it.choices.clone());
        // Keep a value that is not among the choices, such as a method in lower case.
        if !current.is_empty() && !choices.contains(&current) {
            choices.push(current.clone());
        }
        choices.insert(0, String::new());
        let option = |value: String| {
            let label = if value.is_empty() {
                "not set".to_owned()
            } else {
                value.clone()
            };
            view! { <option prop:selected=value == current value=value.clone()>{label}</option> }
        };
        choices.into_iter().map(option).collect_view()
    };
    let pointer = binding.pointer();
    view! {
        <div class="field">
            <select id=pointer.clone() data-testid=pointer.clone() aria-describedby=format!("{pointer}#help") on:change=move |event| binding.set(binding.parse(&event_target_value(&event)))>{options}</select>
        </div>
    }
    .into_any()
}

fn checkbox(binding: FieldBinding) -> AnyView {
    let pointer = binding.pointer();
    view! {
        <input type="checkbox" id=pointer.clone() data-testid=pointer.clone() aria-describedby=format!("{pointer}#help") prop:checked=move || binding.text.get().as_deref() == Some("true")
            on:change=move |event| binding.set(event_target_checked(&event).then_some(Value::Bool(true))) />
    }
    .into_any()
}

/// Lists the findings at `pointer`, and with `include_nested` also those below it.
pub fn findings(form: FormState, pointer: String, include_nested: bool) -> AnyView {
    (move || {
        let mut findings = form.findings.get();
        findings.retain(|it| it.pointer == pointer || include_nested && endpoint_form::is_within(&it.pointer, &pointer));
        let line = |finding: krakend_api::Finding| {
            let (class, mark, label) = severity_style(&finding);
            view! { <p class=format!("form-finding {class}") data-testid="form-finding"><MarkIcon mark /> <span><span class="reader">{label} ": "</span> {finding.message}</span></p> }
        };
        findings.into_iter().map(line).collect_view()
    })
    .into_any()
}

/// Focuses the first input of the object at `path`, once it has been rendered.
pub fn focus_first(path: &JsonPath) {
    focus_nearest(path.pointer());
}

/// Focuses the input for `pointer` or, failing that, the first one of the closest enclosing object.
pub fn focus_nearest(pointer: String) {
    request_animation_frame(move || {
        // A key may be any text, which must not end the selector's string.
        let mut pointer = pointer.split(['"', '\\', '\n']).next().unwrap_or_default();
        loop {
            let selector = format!(
                r#".form-body :is(input, select):is([id="{pointer}"], [id^="{pointer}/"])"#
            );
            match pointer.rsplit_once('/') {
                Some((parent, _)) if !browser::has_element(&selector) => pointer = parent,
                _ => return browser::focus_and_select(&selector),
            }
        }
    });
}

//! The form's sections: the service, an endpoint, its backends, and the features of each.

use super::trial::trial_form;
use super::{FormState, field};
use crate::pure::endpoint_form::{self, endpoints_path};
use crate::pure::json_edit::{JsonEdit, JsonPath, member};
use crate::ui::button::ActionButton;
use crate::ui::dialog::ModalDialog;
use krakend_api::{FormatNamespace, Permission};
use leptos::prelude::*;

pub fn service(form: FormState) -> AnyView {
    let root = JsonPath::default();
    view! {
        <div class="form-head"><h2>"Settings for all endpoints"</h2></div>
        {fields(form, &root, "service")}
        {features(form, &root, "service")}
    }
    .into_any()
}

pub fn endpoint(form: FormState, index: usize) -> AnyView {
    let path = StoredValue::new(endpoints_path().index(index));
    let title = move || {
        form.with(&path.read_value(), |it| {
            let text = |name| member(it, name).as_str();
            format!(
                "{} {}",
                text("method").unwrap_or("GET"),
                text("endpoint").unwrap_or_default()
            )
        })
    };
    let text = move |name: &str| {
        form.with(&path.read_value(), |endpoint| {
            member(endpoint, name).as_str().map(str::to_owned)
        })
    };
    let is_trying = RwSignal::new(false);
    let trial = move || {
        let method = text("method").unwrap_or_else(|| "GET".to_owned());
        trial_form(
            form,
            is_trying,
            method,
            text("endpoint").unwrap_or_default(),
        )
    };
    let own = path.get_value();
    view! {
        <div class="form-head">
            <h2 class="mono" data-testid="form-title">{title}</h2>
            <span class="grow"></span>
            <button type="button" class="link" data-testid="show-in-editor" on:click=move |_| form.show_in_editor(&path.get_value())>"Show in editor"</button>
            <ActionButton store=form.store label="Try" needs={form.draft.needs(Permission::Publish)} class="small" testid="try-endpoint" run=move || is_trying.set(true) />
            <button type="button" class="button danger small" data-testid="remove-endpoint" on:click=move |_| form.remove(&path.get_value(), untrack(title))>"Remove"</button>
        </div>
        <ModalDialog open=is_trying title=Signal::derive(move || format!("Try {}", title())) wide=true>{untrack(trial)}</ModalDialog>
        {fields(form, &own, "endpoint")}
        {backends(form, own.key("backend"))}
        <div class="form-head"><h3>"Features of this endpoint"</h3></div>
        {features(form, &own, "endpoint")}
        <p class="note">"CORS is among the " <a href="/configuration/endpoints?endpoint=all">"settings for all endpoints"</a> "."</p>
    }
    .into_any()
}

fn backends(form: FormState, list: JsonPath) -> AnyView {
    let list = StoredValue::new(list);
    // `None` for a value that is no list, such as a single object, which KrakenD also accepts.
    let count = Memo::new(move |_| {
        form.with(&list.read_value(), |it| {
            it.as_array().map(Vec::len).or(it.is_null().then_some(0))
        })
    });
    let backend = move |index: usize, count: usize| {
        let path = list.read_value().index(index);
        let name = if count > 1 {
            format!("Backend {}", index + 1)
        } else {
            "Backend".to_owned()
        };
        let (removed, removed_name) = (path.clone(), name.to_lowercase());
        let remove = (count > 1).then(|| view! {
            <button type="button" class="link" aria-label=format!("Remove {removed_name}") on:click=move |_| form.remove(&removed, removed_name.clone())>"Remove"</button>
        });
        view! {
            <section class="form-card" aria-label=name.clone()>
                <div class="form-head"><h3>{name.clone()}</h3> <span class="grow"></span> {remove}</div>
                {fields(form, &path, "backend")}
                {features(form, &path, "backend")}
            </section>
        }
    };
    let add = move |_| {
        let (list, index) = (list.get_value(), count.get_untracked().unwrap_or(0));
        if form.edit(&list, &JsonEdit::Append(endpoint_form::new_backend())) {
            field::focus_first(&list.index(index));
        }
    };
    view! {
        {field::findings(form, list.read_value().pointer(), false)}
        {move || match count.get() {
            Some(count) => untrack(|| (0..count).map(|index| backend(index, count)).collect_view().into_any()),
            None => editor_only(form, list.get_value(), "The backends are not written as a list. "),
        }}
        <p class="form-actions"><button type="button" class="button small add" data-testid="add-backend" on:click=add>"Another backend"</button> <span class="note">"The responses of several backends are merged."</span></p>
    }
    .into_any()
}

/// The fields of the object at `path`, its own findings, and the names of its other keys.
fn fields(form: FormState, path: &JsonPath, section_id: &str) -> AnyView {
    let section = form.section(section_id);
    let inputs = section
        .keys
        .iter()
        .filter_map(|key| field::input(form, path, key));
    let inputs = inputs.collect_view();
    let findings = field::findings(form, path.pointer(), false);
    let path = path.clone();
    let others = move || {
        let names = form.with(&path, |it| endpoint_form::keys_without_fields(it, &section));
        (!names.is_empty()).then(|| view! { <p class="note" data-testid="other-keys">"Kept as written: " <code>{names.join(", ")}</code></p> })
    };
    view! { {findings} <div class="form-fields">{inputs}</div> {others} }.into_any()
}

/// A section for each feature that the object at `owner` has, and a button for each that it could have.
fn features(form: FormState, owner: &JsonPath, section_id: &str) -> AnyView {
    let extra = StoredValue::new(owner.key("extra_config"));
    let mut namespaces = form.section(section_id).namespaces;
    namespaces.retain(|it| it.feature.is_some());
    let namespaces = StoredValue::new(namespaces);
    // The key of each namespace that is present. `None` if `extra_config` is no object.
    let keys = Memo::new(move |_| {
        form.with(&extra.read_value(), |extra| {
            let keys = |all: &Vec<FormatNamespace>| {
                Vec::from_iter(all.iter().map(|it| endpoint_form::namespace_key(extra, it)))
            };
            (extra.is_object() || extra.is_null()).then(|| namespaces.with_value(keys))
        })
    });
    let render = move |keys: Vec<Option<String>>| {
        let (mut present, mut absent) = (Vec::new(), Vec::new());
        for (namespace, key) in namespaces.get_value().into_iter().zip(keys) {
            match key {
                Some(key) => present.push(feature(form, extra.read_value().key(&key), namespace)),
                None => absent.push(add_feature(
                    form,
                    extra.read_value().key(&namespace.name),
                    namespace,
                )),
            }
        }
        view! { {present} <p class="form-actions">{absent}</p> }.into_any()
    };
    (move || match keys.get() {
        Some(keys) => untrack(|| render(keys)),
        None => editor_only(
            form,
            extra.get_value(),
            "extra_config is not written as an object. ",
        ),
    })
    .into_any()
}

fn feature(form: FormState, path: JsonPath, namespace: FormatNamespace) -> AnyView {
    let feature = namespace.feature.unwrap_or_default();
    let fields = fields(form, &path, &namespace.section.unwrap_or_default());
    let name = format!("\u{201c}{}\u{201d}", feature.label);
    view! {
        <section class="form-card" aria-label=feature.label.clone()>
            <div class="form-head">
                <h3>{feature.label.clone()}</h3>
                <span class="grow"></span>
                <button type="button" class="link" aria-label=format!("Remove {name}") data-testid=format!("remove-{}", namespace.name) on:click=move |_| form.remove(&path, name.clone())>"Remove"</button>
            </div>
            <p class="note">{feature.help}</p>
            {fields}
        </section>
    }
    .into_any()
}

fn add_feature(form: FormState, path: JsonPath, namespace: FormatNamespace) -> AnyView {
    let feature = namespace.feature.unwrap_or_default();
    let add = move |_| {
        if form.edit(&path, &JsonEdit::Set(feature.initial_options.clone())) {
            field::focus_first(&path);
        }
    };
    view! { <button type="button" class="button small add" title=feature.help data-testid=format!("add-{}", namespace.name) on:click=add>{feature.label}</button> }.into_any()
}

fn editor_only(form: FormState, path: JsonPath, reason: &'static str) -> AnyView {
    view! { <p class="note">{reason} <button type="button" class="link" on:click=move |_| form.show_in_editor(&path)>"Show in editor"</button></p> }.into_any()
}

//! Sprig's functions for slash-separated paths. The `os…` forms behave as on Linux.

use super::ParameterType::Text;
use super::TemplateFunction;

pub(super) const FUNCTIONS: &[TemplateFunction] = &[
    TemplateFunction::new("base osBase", &[Text], |call| Ok(base(call.text(0)).into())),
    TemplateFunction::new("clean osClean", &[Text], |call| {
        Ok(clean(call.text(0)).into())
    }),
    TemplateFunction::new("dir osDir", &[Text], |call| {
        Ok(clean(split_file_name(call.text(0)).0).into())
    }),
    TemplateFunction::new("ext osExt", &[Text], |call| {
        let (_, name) = split_file_name(call.text(0));
        Ok(name.rfind('.').map_or("", |dot| &name[dot..]).into())
    }),
    TemplateFunction::new("isAbs osIsAbs", &[Text], |call| {
        Ok(call.text(0).starts_with('/').into())
    }),
];

/// Splits after the last slash.
fn split_file_name(path: &str) -> (&str, &str) {
    path.split_at(path.rfind('/').map_or(0, |slash| slash + 1))
}

fn base(path: &str) -> &str {
    match split_file_name(path.trim_end_matches('/')) {
        _ if path.is_empty() => ".",
        (_, "") => "/",
        (_, name) => name,
    }
}

fn clean(path: &str) -> String {
    let is_absolute = path.starts_with('/');
    let mut components = Vec::new();
    for component in path.split('/') {
        match component {
            "" | "." => {}
            ".." if components.last().is_some_and(|last| *last != "..") => {
                components.pop();
            }
            ".." if is_absolute => {}
            _ => components.push(component),
        }
    }
    if is_absolute {
        format!("/{}", components.join("/"))
    } else if components.is_empty() {
        ".".to_owned()
    } else {
        components.join("/")
    }
}

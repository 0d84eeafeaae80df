//! Parses AWS's shared `config` and `credentials` files.
//!
//! Source: AWS SDKs and Tools Reference Guide, "Using shared config and credentials files".

use std::collections::BTreeMap;

/// The settings of a profile, by their names in lower case.
pub type Profile = BTreeMap<String, String>;
pub type Profiles = BTreeMap<String, Profile>;

/// Merges the profiles of both files. A setting in `credentials` takes precedence. Invalid lines are ignored.
pub fn parse(config: &str, credentials: &str) -> Profiles {
    let mut profiles = Profiles::new();
    add(&mut profiles, config, |section| {
        section.strip_prefix("profile ").or((section == "default").then_some(section))
    });
    add(&mut profiles, credentials, |section| Some(section));
    profiles
}

/// Adds the sections of one file. `profile_name` returns `None` for a section that is not a profile.
fn add(profiles: &mut Profiles, text: &str, profile_name: fn(&str) -> Option<&str>) {
    let (mut current, mut setting_indent) = (None, None);
    for line in text.lines() {
        let (content, indent) = (line.trim(), line.len() - line.trim_start().len());
        // Lines that are indented below a setting, such as `s3 =`, belong to that setting.
        if content.is_empty() || content.starts_with(['#', ';']) || setting_indent.is_some_and(|outer| indent > outer) {
            continue;
        }
        if let Some(header) = content.strip_prefix('[') {
            let name = header.split_once(']').and_then(|(section, _)| profile_name(section.trim()));
            current = name.map(|name| profiles.entry(name.trim().trim_matches('"').to_owned()).or_default());
            setting_indent = None;
        } else if let Some((key, value)) = content.split_once('=') {
            setting_indent = Some(indent);
            if let Some(profile) = current.as_mut().filter(|_| !value.trim().is_empty()) {
                profile.insert(key.trim().to_ascii_lowercase(), value.trim().to_owned());
            }
        }
    }
}

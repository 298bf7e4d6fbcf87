//! Restores the text of scalars that YAML reads as numbers or booleans, such as `1.10`, `0123` and
//! `yes`.

use std::fmt;

use portcullis_base::document::Element;
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_saphyr::options::DuplicateKeyPolicy;

use super::{Expansion, element_options};

/// Returns `element`, which was parsed from `text`, with each scalar as the string that was written.
/// Returns `None` if the scalars print as they were written anyway.
pub fn with_written_scalars(text: &str, element: &Element<'_>) -> Option<Element<'static>> {
    // A second pass would double the time for a large file.
    let mut words = text.split(|c: char| c.is_whitespace() || ",[]{}".contains(c));
    if !words.any(may_change) {
        return None;
    }

    let mut options = element_options(text, &Expansion::default());
    options.duplicate_keys = DuplicateKeyPolicy::FirstWins;
    serde_saphyr::with_deserializer_from_str_with_options(text, options, |deserializer| {
        AsWritten(element).deserialize(deserializer)
    })
    .ok()
}

fn may_change(word: &str) -> bool {
    let is_numeric = word.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c))
        && word.len() > 1
        && word.matches('.').count() < 2
        && !word.contains([':', '/']);
    let is_switch = ["y", "n", "yes", "no", "on", "off", "true", "false"]
        .iter()
        .any(|switch| word.eq_ignore_ascii_case(switch));
    let is_canonical = ["true", "false", "---"].contains(&word)
        || word.parse::<i64>().is_ok_and(|it| it.to_string() == word);
    (is_numeric || is_switch) && !is_canonical
}

/// Reads a value again. The first reading says whether to ask for a mapping, a list or a string.
struct AsWritten<'a>(&'a Element<'a>);

impl<'de> DeserializeSeed<'de> for AsWritten<'_> {
    type Value = Element<'static>;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Self::Value, D::Error> {
        match self.0 {
            Element::Map(_) => from.deserialize_map(self),
            Element::List(_) => from.deserialize_seq(self),
            Element::Null => IgnoredAny::deserialize(from).map(|_| Element::Null),
            _ => String::deserialize(from).map(Element::text),
        }
    }
}

impl<'de> Visitor<'de> for AsWritten<'_> {
    type Value = Element<'static>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.shape())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        for known in self.0.items_at([]) {
            items.extend(list.next_element_seed(AsWritten(known))?);
        }
        list.next_element::<IgnoredAny>()?;
        Ok(Element::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut known = ahash::HashMap::default();
        if let Element::Map(entries) = self.0 {
            known.extend(entries.iter().map(|(key, value)| (&**key, value)));
        }

        let mut entries = Vec::new();
        while let Some(key) = map.next_key::<String>()? {
            let value = known.get(&*key).copied().unwrap_or(&Element::Null);
            entries.push((key.into(), map.next_value_seed(AsWritten(value))?));
        }
        Ok(Element::Map(entries))
    }
}

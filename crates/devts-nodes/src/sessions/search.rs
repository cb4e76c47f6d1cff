//! Recognises the sessions of one user, and notices when the caller has named the user in a wrong way.
//!
//! Finding no session is normal, because the user may not be logged in. A mistake is therefore only reported
//! if the data of the sessions shows it.

use super::data::Data;
use devts::Cluster;
use devts::toolkit::warn_throttled;
use serde_json::Value;
use std::mem::discriminant;

/// The field of a struct that identifies the user.
const ID: &str = "id";
/// The length from which a list of numbers counts as a hash rather than a tuple.
const MIN_HASH_LEN: usize = 16;
const ADVICE: &str = "Pass the user's id, and the key or the JSON pointer under which the login stores that id, \
                      such as `/account/user_id`";

/// Returns a field of a session. `field` is a key of its data, or a JSON pointer.
pub(super) fn field_value<'a>(data: &'a Data, field: &str) -> Option<&'a Value> {
    data.get(field).or_else(|| {
        let path = field.strip_prefix('/')?;
        let (key, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
        data.get(&key.replace("~1", "/").replace("~0", "~"))?.pointer(rest)
    })
}

/// Returns the text by which ids are compared. A number equals the string of its digits, because an
/// application easily mixes up the two.
pub(super) fn id_text(id: &Value) -> String {
    id.as_str().map_or_else(|| id.to_string(), Into::into)
}

/// A search for the sessions of a user.
pub(super) struct Search<'a> {
    field: &'a str,
    /// The JSON pointer to the id of a struct in `field`.
    id_field: String,
    user: Value,
    /// The [text](id_text) of `user`.
    pub(super) id: String,
    seen: Seen,
}

/// What at least one of the sessions so far contained.
#[derive(Default)]
struct Seen {
    /// The field, with a value of the same form as the user.
    comparable: bool,
    /// The field, with a struct whose id has the same form as the user.
    comparable_struct: bool,
    /// The field, with a value of any other form.
    incomparable: bool,
    /// Such a value that appears to describe the user.
    incomparable_user: bool,
    /// A struct that has the id of the caller's struct, but differs from it.
    other_version: bool,
    /// The user's id, but not the field.
    id_without_field: bool,
    /// The field with another value, and the user's id outside of it.
    id_beside_field: bool,
    /// The user.
    matched: bool,
    /// A struct that has the given text in another field than its id. Equal numbers are often a coincidence.
    text_beside_id: bool,
}

impl<'a> Search<'a> {
    pub(super) fn new(field: &'a str, user: Value) -> Search<'a> {
        let id_field = match field.starts_with('/') {
            true => format!("{field}/{ID}"),
            false => format!("/{}/{ID}", field.replace('~', "~0").replace('/', "~1")),
        };
        Search { field, id_field, id: id_text(&user), user, seen: Seen::default() }
    }

    /// Returns whether a session belongs to the user, and records what it shows about the field.
    pub(super) fn visit(&mut self, data: &Data) -> bool {
        let Some(stored) = field_value(data, self.field) else {
            if !self.seen.id_without_field {
                self.seen.id_without_field =
                    data.values().any(|value| contains_beside(value, &self.id, None));
            }
            return false;
        };
        let stored_id = field_value(data, &self.id_field);
        let is_match =
            stored_id.into_iter().chain([stored]).any(|id| !id.is_null() && id_text(id) == self.id);
        if stored_id.is_some_and(|id| have_same_form(id, &self.user)) {
            self.seen.comparable = true;
            self.seen.comparable_struct = true;
            self.seen.text_beside_id |= !is_match && self.user.is_string() && contains(stored, &self.id);
        } else if is_match || have_same_form(stored, &self.user) {
            self.seen.comparable = true;
        } else if !stored_id.unwrap_or(stored).is_null() {
            self.seen.incomparable = true;
            self.seen.incomparable_user |=
                contains(stored, &self.id) || contains(&self.user, &id_text(stored));
        }
        self.seen.other_version |= !is_match && stored_id.is_some() && stored_id == self.user.get(ID);
        self.seen.matched |= is_match;
        if !self.seen.matched && !self.seen.id_beside_field {
            self.seen.id_beside_field =
                data.values().any(|value| contains_beside(value, &self.id, Some(stored)));
        }
        is_match
    }

    /// Returns the fields in which a session that this node has not received may hold the user's id.
    ///
    /// The id of a struct counts as a field of its own. A login does not look into structs, so it would not
    /// list an ending of the outer field, and its new session would count as ended.
    pub(super) fn fields(&self) -> Vec<&str> {
        let may_be_struct = self.seen.comparable_struct || !self.seen.comparable;
        [self.field].into_iter().chain(may_be_struct.then_some(self.id_field.as_str())).collect()
    }

    /// Fails if sessions hold the user in a form that cannot match, and warns of a likely mistake.
    pub(super) fn check(&self, node: &Cluster) -> Result<(), String> {
        let Search { field, seen, .. } = self;
        // The variants of an enum differ in form, so other forms alone prove a mistake only for a plain id.
        if seen.incomparable_user || (seen.incomparable && !seen.comparable && is_plain(&self.user)) {
            return Err(format!(
                "sessions store {field:?} in a form that cannot equal the given id. {ADVICE}"
            ));
        }
        let problem = if seen.other_version {
            format!(
                "a session has a struct in {field:?} that differs from the given one, but has the same `id`"
            )
        } else if seen.text_beside_id && !seen.matched {
            format!("a struct in {field:?} has the given id in another field than `id`")
        } else if seen.id_without_field && (!seen.matched || self.user.is_string()) {
            // A match confirms the field, and an equal number elsewhere is then most likely a coincidence.
            format!("a session has no user in {field:?}, but has the given id in another field")
        } else if seen.id_beside_field && !seen.matched {
            format!("no session has the given id in {field:?}, but a session has it in another field")
        } else {
            return Ok(());
        };
        let text = format_args!(
            "a user whose sessions were to be ended may still be logged in: {problem}. {ADVICE}"
        );
        warn_throttled(node, "devts::sessions", &problem, text);
        Ok(())
    }
}

fn is_plain(value: &Value) -> bool {
    value.is_string() || value.is_number()
}

fn have_same_form(left: &Value, right: &Value) -> bool {
    discriminant(left) == discriminant(right) || (is_plain(left) && is_plain(right))
}

/// Returns whether a value is this id, or contains it at any depth.
fn contains(value: &Value, id: &str) -> bool {
    match value {
        _ if is_id(value, id) => true,
        Value::Array(items) => items.iter().any(|item| contains(item, id)),
        Value::Object(fields) => fields.values().any(|field| contains(field, id)),
        _ => false,
    }
}

/// Like [`contains`], but looks neither into the part `skipped` of the value, nor into a hash, such as that
/// of `axum-login`, whose bytes would equal most small ids.
fn contains_beside(value: &Value, id: &str, skipped: Option<&Value>) -> bool {
    match value {
        _ if skipped.is_some_and(|skipped| std::ptr::eq(skipped, value)) => false,
        _ if is_id(value, id) => true,
        Value::Array(items) if items.len() >= MIN_HASH_LEN && items.iter().all(Value::is_number) => false,
        Value::Array(items) => items.iter().any(|item| contains_beside(item, id, skipped)),
        Value::Object(fields) => fields.values().any(|field| contains_beside(field, id, skipped)),
        _ => false,
    }
}

fn is_id(value: &Value, id: &str) -> bool {
    match value {
        Value::String(text) => text == id,
        // Encoding every level of every session would be slow, and only a composite id can equal one.
        Value::Array(_) | Value::Object(_) => id.starts_with(['[', '{']) && id_text(value) == id,
        _ => id_text(value) == id,
    }
}

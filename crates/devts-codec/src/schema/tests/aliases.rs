//! Tests of state schemas with `#[serde(alias)]`, including compatibility with builds before 0.1.0.

use super::{FixedLength, full};
use crate::schema::{self, value::TracedType};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// Declares pairs of types: an old version and a new one.
macro_rules! changed {
    ($($earlier:item $later:item)*) => {$(
        #[allow(dead_code, reason = "the types are only traced")] #[derive(Deserialize)] $earlier
        #[allow(dead_code, reason = "the types are only traced")] #[derive(Deserialize)] $later
    )*};
}

changed! {
    struct Tea { tea: u32 }
    struct Green { #[serde(alias = "tea")] green: i64 }
    enum Plan { Basic, Pro(u8) }
    enum NewPlan { #[serde(alias = "Basic")] Free, Pro(u8) }
    struct Sold { by: FixedLength<27>, tea: u32, at: i8 }
    struct SoldGreen { by: FixedLength<27>, #[serde(alias = "tea")] green: u32, at: i8 }
    struct Bought { tea: u32, by: FixedLength<27>, at: i8 }
    struct BoughtGreen { #[serde(alias = "tea")] green: u32, #[serde(alias = "of")] by: FixedLength<27>, at: i8 }
    struct Stock { #[serde(alias = "tea")] green: u32, stock: u32, reserved: u32 }
    struct Swapped { #[serde(alias = "tea")] green: u32, reserved: u32, stock: u32 }
    struct Plain { plan: Plan, by: FixedLength<27> }
    struct Booked { plan: NewPlan, by: FixedLength<27> }
    enum Order { Open, #[serde(alias = "Paid")] Settled, Closed }
    enum Refundable { Open, Refunded, #[serde(alias = "Paid")] Settled, Closed }
    enum Known { #[serde(alias = "Basic")] Free, Pro(u8), #[serde(other)] Unknown }
    enum Longer { #[serde(alias = "Basic")] Free, Pro(u8), Unknown, Team }
}

fn misread<Earlier: DeserializeOwned, Later: DeserializeOwned>() -> Option<String> {
    schema::state_misread(&full::<Earlier>(), &full::<Later>())
}

/// serde lists aliases among the names of fields and variants.
#[test]
fn types_with_aliases_are_compared() {
    assert_eq!(misread::<Tea, Green>().as_deref(), Some("`tea`: u32 is read as i64"));
    assert_eq!((misread::<Plan, NewPlan>(), misread::<NewPlan, Plan>()), (None, None));
    assert_eq!((misread::<NewPlan, Longer>(), misread::<Longer, NewPlan>()), (None, None));
    assert_eq!((misread::<Known, Longer>(), misread::<Longer, Known>()), (None, None));
    assert_eq!((misread::<Sold, SoldGreen>(), misread::<SoldGreen, Sold>()), (None, None));
    assert_eq!((misread::<Bought, BoughtGreen>(), misread::<BoughtGreen, Bought>()), (None, None));
    assert_eq!(full::<BoughtGreen>(), "{green=tea:u32,by=of:!FixedLength<27>:str,at:i8}");
    assert_eq!(misread::<Stock, Swapped>().as_deref(), Some("field `stock` is read as `reserved`"));
    assert_eq!(
        misread::<Order, Refundable>().as_deref(),
        Some("variant `Paid=Settled` is read as `Refunded`")
    );
}

/// Schemas from builds before 0.1.0 do not record aliases.
#[test]
fn state_schemas_with_aliases_are_compatible_with_builds_before_0_1_0() {
    fn check<T: DeserializeOwned>() {
        let earlier = schema::trace_fully(TracedType::decoded::<T>()).marked_text();
        let expected = schema::of_state::<T>().schema;
        assert_eq!(schema::state_misread(&earlier, &expected), None, "{earlier} {expected}");
        assert_eq!(schema::state_renamed(&earlier, &expected), None, "{earlier} {expected}");
        assert_eq!(
            schema::Layout::parse(&expected),
            schema::Layout::parse(&earlier),
            "builds before 0.1.0 should parse the legacy layout"
        );
    }
    let expected = schema::of_state::<(NewPlan, u64, u64)>().schema;
    assert_eq!(expected, "!<(<Basic=Free|Pro:u8>,u64*2)#>:(<Basic|Free:u8|Pro:!NewPlan>,u64*2)");
    let is_misread = |earlier| schema::state_misread(earlier, &expected).is_some();
    assert!(!is_misread("(<Basic|Free:u8|Pro:!Plan>,u32,u64)"), "other changes are allowed");
    assert!(is_misread("(<Basic|Free:u8|Pro:!Plan>,i64,u64)"));
    assert!(is_misread("(<Basic|Free:u8|Pro:u8>,u64,u64)"), "the old enum really had three variants");
    let expected = schema::of_state::<Booked>().schema;
    let merged = schema::state_misread("{plan:<Basic|Free:u8|Pro:u8>,by:!FixedLength<27>:str}", &expected);
    assert!(merged.is_some(), "{expected}");
    check::<NewPlan>();
    check::<Refundable>();
    check::<Known>();
    check::<BoughtGreen>();
    check::<Stock>();
}

//! The style sheet, the script and the icon. The parts of the script share one global scope.

pub(crate) const CSS: &str = concat!(
    include_str!("assets/console.css"),
    include_str!("assets/charts.css"),
    include_str!("assets/records.css"),
);
pub(crate) const SCRIPT: &str = concat!(
    include_str!("assets/console.js"),
    include_str!("assets/charts.js"),
    include_str!("assets/records.js"),
);
pub(crate) const ICON: &str = include_str!("assets/icon.svg");

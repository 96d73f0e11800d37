use crate::kind::Kind;
use crate::redact::redact_url;

/// The project that defines an option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// Kafka has it under the same name, with the same meaning.
    Kafka,
    /// Aquifer's own.
    Aquifer,
}

/// The narrowest scope in which an option can be set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// The node: there is one value.
    Node,
    /// Also a listener, as `listener.name.NAME.OPTION`.
    Listener,
    /// Also a SASL mechanism of a listener, as `listener.name.NAME.MECHANISM.OPTION`.
    Mechanism,
}

/// When an option can change, in the words of Kafka's documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Update {
    /// At a start.
    ReadOnly,
    /// While a broker runs, for that broker.
    PerBroker,
    /// While brokers run, for one of them or for all.
    ClusterWide,
}

/// What an option of Kafka does here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The option works as documented.
    Full,
    /// Nothing, for this reason. It is accepted and shown.
    Nothing(&'static str),
    /// No effect: the named option replaces this one, and provides the displayed value.
    Instead(&'static str),
    /// It cannot be obeyed, so it is refused unless its value is empty or one of [`Spec::harmless`].
    Refused(&'static str),
}

/// One option. Checks, the reference page, the sample file and DescribeConfigs all come from here.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    /// Its name in the properties file.
    pub name: &'static str,
    /// Its type and bounds.
    pub kind: Kind,
    /// Its default as text; `None` if it has none.
    pub default: Option<&'static str>,
    /// Whether Kafka or Aquifer defines the option.
    pub owner: Owner,
    /// The scopes in which the option can be set.
    pub reach: Reach,
    /// When it can change.
    pub update: Update,
    /// What it does here.
    pub effect: Effect,
    /// Values of a refused option that describe what Aquifer does anyway.
    pub harmless: &'static [&'static str],
    /// The topic config for which this option is the default.
    pub default_of: Option<&'static str>,
    /// Lines of its doc comment.
    doc: &'static str,
}

/// An option of Kafka, with Kafka's name and meaning.
pub const fn kafka(name: &'static str, kind: Kind) -> Spec {
    Spec {
        name,
        kind,
        default: None,
        owner: Owner::Kafka,
        reach: Reach::Node,
        update: Update::ReadOnly,
        effect: Effect::Full,
        harmless: &[],
        default_of: None,
        doc: "",
    }
}

/// An option that only Aquifer has.
pub const fn ours(name: &'static str, kind: Kind) -> Spec {
    Spec { owner: Owner::Aquifer, ..kafka(name, kind) }
}

impl Spec {
    /// Gives it a default, as text.
    pub const fn default(self, text: &'static str) -> Self {
        Self { default: Some(text), ..self }
    }

    /// Lets each listener have its own value.
    pub const fn per_listener(self) -> Self {
        Self { reach: Reach::Listener, ..self }
    }

    /// Lets each SASL mechanism of each listener have its own value.
    pub const fn per_mechanism(self) -> Self {
        Self { reach: Reach::Mechanism, ..self }
    }

    /// Lets it change while brokers run.
    pub const fn update(self, update: Update) -> Self {
        Self { update, ..self }
    }

    /// Declares that the option behaves differently than in Kafka.
    pub const fn effect(self, effect: Effect) -> Self {
        Self { effect, ..self }
    }

    /// Declares that the option has no effect, with the reason.
    pub const fn idle(self, reason: &'static str) -> Self {
        self.effect(Effect::Nothing(reason))
    }

    /// Refuses every value but the `harmless` ones. `reason` names the consequence and the remedy.
    pub const fn refused_unless(self, harmless: &'static [&'static str], reason: &'static str) -> Self {
        Self { effect: Effect::Refused(reason), harmless, ..self }
    }

    /// Why `value` cannot be accepted although it is well formed.
    pub fn refusal(&self, value: &str) -> Option<&'static str> {
        let Effect::Refused(reason) = self.effect else { return None };
        let value = value.trim();
        let is_harmless =
            value.is_empty() || self.harmless.iter().any(|known| known.eq_ignore_ascii_case(value));
        (!is_harmless).then_some(reason)
    }

    /// `value` as logs, errors and DescribeConfigs may show it.
    pub fn redacted(&self, value: &str) -> String {
        if self.is_secret() {
            "(hidden)".to_owned()
        } else if self.name.ends_with(".url") || self.name.ends_with(".endpoint") {
            redact_url(value)
        } else {
            value.to_owned()
        }
    }

    /// Documents it. The `options!` macro does that with the field's doc comment.
    pub const fn doc(self, lines: &'static str) -> Self {
        Self { doc: lines, ..self }
    }

    /// What it does, in one line.
    pub fn documentation(&self) -> String {
        let mut words: Vec<&str> = self.doc.split_whitespace().collect();
        let default = self.default_of.map(|topic| format!("Default of the topic option `{topic}`."));
        words.splice(0..0, default.as_deref());
        let effect = match self.effect {
            Effect::Full => None,
            Effect::Nothing(reason) => Some(format!("Has no effect in Aquifer: {reason}.")),
            Effect::Instead(name) => Some(format!("Has no effect in Aquifer: use `{name}` instead.")),
            Effect::Refused(reason) => Some(format!("Rejected by Aquifer: {reason}.")),
        };
        words.extend(effect.as_deref());
        words.join(" ")
    }

    /// Whether its value is never shown.
    pub fn is_secret(&self) -> bool {
        self.kind == Kind::Secret
    }
}

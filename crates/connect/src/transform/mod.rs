//! Single-message transforms and predicates, with Kafka's class names and options.
//!
//! Reading order: this file, `fields` (one view of structs and maps), then the transforms by subject.

mod cast;
mod content;
mod extract_topic;
mod fields;
mod headers;
mod hidden;
mod predicates;
mod routing;
mod scripted;
mod structure;
mod timestamp;

use std::sync::Arc;

use self::hidden::HiddenFields;
use crate::storage::offsets::OffsetStore;
use crate::{Config, Data, Error, Key, Kind, Plugins, Predicate, Record, Result, Transform, Value};

const PACKAGE: &str = "org.apache.kafka.connect.transforms";
const REGEX_ROUTER: &str = "RegexRouter";
const TIMESTAMP_ROUTER: &str = "TimestampRouter";
/// The SQL sink's option for the fields that it omits.
const SINK_EXCLUSIONS: &str = "field.exclude.list";
const NULL_TO_DEFAULT: Key =
    Key::with_default("replace.null.with.default", Kind::Boolean, "false", "Whether a null field is replaced by its schema's default.");

/// The transforms of one task, in order.
pub(crate) struct Chain {
    steps: Vec<Step>,
    /// Those that the sink hides after the last step.
    excluded: Option<HiddenFields>,
}

struct Step {
    alias: String,
    class: String,
    transform: Box<dyn Transform>,
    /// With the result for which the transform applies.
    predicate: Option<(Box<dyn Predicate>, bool)>,
    hidden: Option<(Side, HiddenFields)>,
}

impl Chain {
    pub(crate) fn new(config: &Config, plugins: &Plugins) -> Result<Self> {
        let steps = config.list("transforms").into_iter().map(|alias| Step::new(alias, config, plugins)).collect::<Result<_>>()?;
        Ok(Self { steps, excluded: None })
    }

    /// From now on, a record fails if a hidden field may have been renamed.
    pub(crate) async fn watch_hidden_fields(&mut self, config: &Config, store: &OffsetStore) -> Result<()> {
        let watch = |step: &str, option: &str| {
            let names = owned_list(config, option);
            (!names.is_empty()).then(|| HiddenFields::new(store, config, step, names))
        };
        for step in &mut self.steps {
            let Some((side, option)) = hiding_option(&step.class) else { continue };
            step.hidden = watch(&step.alias, &format!("transforms.{}.{option}", step.alias)).map(|hidden| (side, hidden));
        }
        self.excluded = watch(SINK_EXCLUSIONS, SINK_EXCLUSIONS);
        for hidden in self.hidden_fields() {
            hidden.load().await?;
        }
        Ok(())
    }

    /// Call this before the records that have passed are written.
    pub(crate) async fn save_hidden_fields(&mut self) -> Result<()> {
        for hidden in self.hidden_fields() {
            hidden.save().await?;
        }
        Ok(())
    }

    fn hidden_fields(&mut self) -> Vec<&mut HiddenFields> {
        self.steps.iter_mut().filter_map(|step| step.hidden.as_mut()).map(|(_, hidden)| hidden).chain(&mut self.excluded).collect()
    }

    /// A failure comes with the class of the transform.
    pub(crate) fn apply(&mut self, mut record: Record) -> Result<Option<Record>, (String, Error)> {
        let topic = record.topic.clone();
        for step in &mut self.steps {
            match step.apply(&topic, record) {
                Ok(Some(changed)) => record = changed,
                Ok(None) => return Ok(None),
                Err(error) => return Err((step.class.clone(), error.context(format_args!("transform {}", step.alias)))),
            }
        }
        if let (Some(excluded), Value::Struct(value)) = (&mut self.excluded, &record.value.value) {
            let is_event = value.schema().name().is_some_and(|name| name.ends_with(".Envelope"));
            let after = value.schema().fields().iter().find(|field| is_event && field.name == "after");
            excluded.check(&record.topic, after.map_or(value.schema(), |field| &field.schema)).map_err(|error| (String::new(), error))?;
        }
        Ok(Some(record))
    }
}

/// Whether the connector's transforms may change a record's topic. One that is not Kafka's counts as a router.
#[cfg(feature = "mirror")]
pub(crate) fn may_route(config: &Config) -> bool {
    let plugins = Plugins::builtin();
    let keeps_topic = |alias: &str| {
        let factory = config.get(&format!("transforms.{alias}.type")).and_then(|class| plugins.transform(class).ok());
        let name = factory.and_then(|factory| factory.class.strip_prefix(PACKAGE)?.strip_prefix('.'));
        name.is_some_and(|name| ![REGEX_ROUTER, TIMESTAMP_ROUTER].contains(&name))
    };
    !config.list("transforms").into_iter().all(keeps_topic)
}

/// For a transform that hides fields, the option that lists them.
fn hiding_option(class: &str) -> Option<(Side, &'static str)> {
    let (name, side) = class.strip_prefix(PACKAGE)?.strip_prefix('.')?.split_once('$')?;
    let side = if side == "Key" { Side::Key } else { Side::Value };
    [(structure::MaskField::NAME, "fields"), (structure::ReplaceField::NAME, "exclude")]
        .into_iter()
        .find_map(|(hiding, option)| (hiding == name).then_some((side, option)))
}

impl Step {
    /// `topic` is the record's before any step has routed it.
    fn apply(&mut self, topic: &Arc<str>, mut record: Record) -> Result<Option<Record>> {
        if let Some((predicate, wanted)) = &mut self.predicate
            && predicate.try_test(&record)? != *wanted
        {
            return Ok(Some(record));
        }
        if let Some((side, hidden)) = &mut self.hidden
            && let Value::Struct(row) = &side.of(&mut record).value
        {
            hidden.check(topic, row.schema())?;
        }
        self.transform.apply(record)
    }

    fn new(alias: &str, config: &Config, plugins: &Plugins) -> Result<Self> {
        const CONDITION: &[Key] = &[Key::optional("negate", Kind::Boolean, "")];
        let prefix = format!("transforms.{alias}.");
        let about = |error: Error| error.context(format_args!("transform {alias}"));
        let class = config.string(&format!("{prefix}type"))?;
        let factory = plugins.transform(class).map_err(|unknown| about(scripted::refusal(class, alias, config).unwrap_or(unknown)))?;
        let options = config.section(&prefix).checked(CONDITION).map_err(about)?;
        let predicate = match options.get("predicate") {
            Some(name) if config.list("predicates").contains(&name) => {
                let prefix = format!("predicates.{name}.");
                let built = plugins.predicate(config.string(&format!("{prefix}type"))?).and_then(|it| it.build(config.section(&prefix)));
                Some((built.map_err(|error| error.context(format_args!("predicate {name}")))?, !options.flag("negate")))
            }
            Some(_) => return Err(config.invalid(&format!("{prefix}predicate"), "an alias listed in predicates")),
            None if options.flag("negate") => return Err(about(Error::config("negate needs a predicate"))),
            None if factory.class == format!("{PACKAGE}.Filter") => {
                return Err(about(Error::config("Filter drops every record unless it has a predicate; RecordMatches takes a condition")));
            }
            None => None,
        };
        let transform = factory.build(options).map_err(about)?;
        Ok(Self { alias: alias.to_owned(), class: factory.class.clone(), transform, predicate, hidden: None })
    }
}

/// The part of a record that a `$Key` or `$Value` transform changes.
#[derive(Debug, Clone, Copy)]
enum Side {
    Key,
    Value,
}

/// A transform that has a `$Key` and a `$Value` class.
trait Sided: Sized + Send + 'static {
    const NAME: &str;
    const OPTIONS: &[Key];

    fn new(config: &Config) -> Result<Self>;

    /// Returns the replacement for `data`, which has been taken out of `record`. It is never null.
    fn apply(&self, data: Data, record: &mut Record) -> Result<Data>;

    fn apply_to_null(&self, data: Data) -> Result<Data> {
        Ok(data)
    }
}

struct OnSide<T>(Side, T);

impl<T: Sided> Transform for OnSide<T> {
    fn apply(&mut self, mut record: Record) -> Result<Option<Record>> {
        let data = std::mem::take(self.0.of(&mut record));
        let changed = if data.value == Value::Null { self.1.apply_to_null(data) } else { self.1.apply(data, &mut record) };
        *self.0.of(&mut record) = changed?;
        Ok(Some(record))
    }
}

impl Side {
    fn of(self, record: &mut Record) -> &mut Data {
        match self {
            Self::Key => &mut record.key,
            Self::Value => &mut record.value,
        }
    }
}

pub(crate) fn register(plugins: &mut Plugins) {
    register_sided::<cast::Cast>(plugins);
    register_sided::<headers::HeaderFrom>(plugins);
    register_sided::<structure::ExtractField>(plugins);
    register_sided::<structure::Flatten>(plugins);
    register_sided::<structure::HoistField>(plugins);
    register_sided::<structure::InsertField>(plugins);
    register_sided::<structure::MaskField>(plugins);
    register_sided::<structure::ReplaceField>(plugins);
    register_sided::<structure::SetSchemaMetadata>(plugins);
    register_sided::<timestamp::TimestampConverter>(plugins);
    let class = |name| format!("{PACKAGE}.{name}");
    plugins.add_transform(&class("DropHeaders"), headers::DropHeaders::OPTIONS, headers::DropHeaders::new);
    plugins.add_transform(&class("InsertHeader"), headers::InsertHeader::OPTIONS, headers::InsertHeader::new);
    plugins.add_transform(&class("Filter"), &[], |_| Ok(routing::Filter));
    plugins.add_transform(&class(REGEX_ROUTER), routing::RegexRouter::OPTIONS, routing::RegexRouter::new);
    plugins.add_transform(&class(TIMESTAMP_ROUTER), routing::TimestampRouter::OPTIONS, routing::TimestampRouter::new);
    plugins.add_transform(&class("ValueToKey"), routing::ValueToKey::OPTIONS, routing::ValueToKey::new);
    extract_topic::register(plugins);
    predicates::register(plugins);
    plugins.add_predicate("milena.connect.RecordMatches", content::OPTIONS, content::RecordMatches::new);
}

fn register_sided<T: Sided>(plugins: &mut Plugins) {
    for side in [Side::Key, Side::Value] {
        plugins.add_transform(&format!("{PACKAGE}.{}${side:?}", T::NAME), T::OPTIONS, move |config| Ok(OnSide(side, T::new(config)?)));
    }
}

fn owned_list(config: &Config, name: &str) -> Vec<String> {
    config.list(name).into_iter().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests;

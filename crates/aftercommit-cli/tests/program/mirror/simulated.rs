//! Events from a script that imitates Debezium, through kills, a held row lock and a registry outage.
//!
//! released.toml is the example of an earlier release, which mirrors with SQL. It must keep running unchanged.

use sqlx::{Connection as _, PgConnection};
use test_servers::services::{apicurio, kafka};

use super::{consume, database, example};
use crate::database::Database;
use crate::run::Home;
use crate::service::{Service, get, query};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/mirror/simulated");
const TOPIC: &str = "shop.public.products";
const CHANGES: u32 = 50_000;
const INSTANCES: usize = 2;
const KILLS: u32 = 5;

/// An upsert hides any earlier change that was lost, repeated or reordered, so both tables record all their changes.
const HISTORY: &str = "
    CREATE TABLE history (n bigserial, relation name, id integer, change text);
    CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql SET TimeZone = 'UTC' SET DateStyle = 'ISO' AS $$ BEGIN
        INSERT INTO history (relation, id, change) VALUES (TG_TABLE_NAME, coalesce(NEW.id, OLD.id), TG_OP || coalesce(NEW::text, ''));
        RETURN NULL;
    END $$;
    CREATE TRIGGER record AFTER INSERT OR UPDATE OR DELETE ON products FOR EACH ROW EXECUTE FUNCTION record();
    CREATE TRIGGER record AFTER INSERT OR UPDATE OR DELETE ON products_copy FOR EACH ROW EXECUTE FUNCTION record()";
const PRODUCED: &str = "history WHERE relation = 'products'";
const APPLIED: &str = "history WHERE relation = 'products_copy'";

struct Mirror {
    home: Home,
    database: Database,
    kafka: kafka::Node,
    registry: Option<apicurio::Node>,
}

impl Mirror {
    fn new(config: &str, registry: Option<apicurio::Node>) -> Self {
        let (home, database) = (Home::new(), database(&format!("{}; {HISTORY}", example("schema.sql"))));
        home.write("mirror.toml", config);
        Self { home, database, kafka: kafka::Node::start(Default::default()).unwrap(), registry }
    }

    fn produce(&self) {
        let requirements = std::fs::read_to_string(format!("{FOLDER}/requirements.txt")).unwrap();
        let mut python =
            test_servers::python::with_packages(&requirements.lines().collect::<Vec<_>>()).unwrap();
        python.arg(format!("{FOLDER}/produce.py")).args(["--changes", &CHANGES.to_string()]);
        python.args(["--database", &self.database.url(), "--bootstrap", &self.kafka.bootstrap()]);
        python.args(self.registry.as_ref().map(|registry| format!("--registry={}", registry.url())));
        let output = python.output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    fn consume(&self) -> Service {
        let mut command = consume(&self.home, &self.kafka.bootstrap(), &self.database);
        command.args(["--lock-timeout", "200ms"]).env("TOPIC", TOPIC);
        command.args(self.registry.as_ref().map(|registry| format!("--schema-registry={}", registry.url())));
        let mut service = Service::spawn(&self.home, &mut command);
        service.until_logged("consuming from");
        service
    }

    fn count(&self, rows: &str) -> u32 {
        query(&self.database.url(), &format!("SELECT count(*)::text FROM {rows}"))[0].parse().unwrap()
    }

    /// Ends a wait at the first dead letter, behind which the copy would never catch up.
    fn reached(&self, rows: &str, count: u32) -> bool {
        let sql = format!(
            "SELECT count(*)::text FROM {rows} UNION ALL (SELECT last_error FROM inbox_failures WHERE state = 'dead' LIMIT 1)"
        );
        let result = query(&self.database.url(), &sql);
        assert_eq!(result.len(), 1, "a message was dead-lettered: {result:?}");
        result[0].parse::<u32>().unwrap() >= count
    }

    /// New instances have no cached schema, so they cannot apply anything until the registry responds.
    fn start_during_outage(&self, registry: &apicurio::Node) -> Vec<Service> {
        registry.freeze().unwrap();
        let mut instances: Vec<_> = (0..INSTANCES).map(|_| self.consume()).collect();
        let address = instances[0].address();
        instances[0].until(
            "the outage in /readyz",
            |_| matches!(get(&address, "/readyz"), (503, body) if body.contains("converter: ")),
        );
        instances[0].until_logged("schema registry");
        assert_eq!(get(&address, "/healthz").0, 200);
        assert_eq!((self.count(APPLIED), self.count("inbox_failures")), (0, 0));
        registry.thaw().unwrap();
        instances[0].until("readiness after the outage", |_| get(&address, "/readyz").0 == 200);
        instances
    }

    /// Locks rows that have changes pending, until a change has timed out and a later one waits behind it. The kill
    /// happens while both are stored.
    fn kill_while_rows_are_locked(&self, instances: &mut Vec<Service>) {
        const LOCK: &str = "BEGIN; SELECT id FROM products_copy AS copy JOIN products USING (id)
            WHERE copy.name <> products.name ORDER BY id LIMIT 3 FOR UPDATE OF copy";
        const BLOCKED: &str =
            "(SELECT FROM inbox_failures GROUP BY key_id HAVING max(attempts) > 0 AND count(*) > 1) AS keys";
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let mut connection = runtime.block_on(PgConnection::connect(&self.database.url())).unwrap();
        assert_eq!(runtime.block_on(sqlx::raw_sql(LOCK).fetch_all(&mut connection)).unwrap().len(), 3);
        instances[0].until("a change behind a lock timeout", |_| self.reached(BLOCKED, 1));
        self.kill_oldest(instances);
        runtime.block_on(connection.close()).unwrap();
    }

    fn kill_oldest(&self, instances: &mut Vec<Service>) {
        drop(instances.remove(0));
        assert!(self.count(APPLIED) < self.count(PRODUCED), "the kill came after the last change");
        instances.push(self.consume());
    }

    fn finish_and_compare(&self, mut instances: Vec<Service>) {
        let operator = self.kafka.operator().unwrap();
        let messages: i64 = operator.ends(TOPIC).unwrap().into_values().map(|ends| ends.stable).sum();
        instances[0].until("the last tombstone", |_| {
            i64::from(self.count("inbox_messages")) == messages && self.count("inbox_failures") == 0
        });
        instances.into_iter().for_each(|instance| drop(instance.stop()));
        self.assert_equal("TABLE products", "TABLE products_copy");
    }

    fn assert_equal(&self, original: &str, copy: &str) {
        for (left, right) in [(original, copy), (copy, original)] {
            let sql = format!("SELECT rows::text FROM ({left} EXCEPT {right}) AS rows LIMIT 3");
            assert_eq!(query(&self.database.url(), &sql), [""; 0], "only in {left}");
        }
    }
}

fn assert_copy_equals_original(registry: Option<apicurio::Node>) {
    let mirror = Mirror::new(include_str!("simulated/released.toml"), registry);
    mirror.produce();
    let total = mirror.count(PRODUCED);
    assert!(total > CHANGES);

    let mut instances = match &mirror.registry {
        Some(registry) => mirror.start_during_outage(registry),
        None => (0..INSTANCES).map(|_| mirror.consume()).collect(),
    };
    for kill in 1..=KILLS {
        instances[0].until("progress", |_| mirror.reached(APPLIED, total / (KILLS + 2) * kill));
        if kill == 2 {
            mirror.kill_while_rows_are_locked(&mut instances);
        } else {
            mirror.kill_oldest(&mut instances);
        }
    }
    instances[0].until("the last change", |_| mirror.reached(APPLIED, total));
    mirror.finish_and_compare(instances);
    let numbered = |rows| format!("SELECT id, rank() OVER (PARTITION BY id ORDER BY n), change FROM {rows}");
    mirror.assert_equal(&numbered(PRODUCED), &numbered(APPLIED));
}

#[test]
fn released_config_copies_every_change_from_json() {
    assert_copy_equals_original(None);
}

#[test]
fn released_config_copies_every_change_from_avro() {
    assert_copy_equals_original(Some(apicurio::Node::start().unwrap()));
}

#[test]
fn example_copies_avro_after_a_registry_outage() {
    let mirror = Mirror::new(&example("mirror.toml"), Some(apicurio::Node::start().unwrap()));
    mirror.produce();
    mirror.finish_and_compare(mirror.start_during_outage(mirror.registry.as_ref().unwrap()));
}

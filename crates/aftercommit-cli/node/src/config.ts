// Derives the program's config files and environment from the declarations.

import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { stringify } from "smol-toml";
import { type Declarations, ROUTE_HEADER, type Route, type Settings } from "./declarations.ts";

/** Each of these requests holds one of the application's connections. */
const TRANSACTION_LANES = 4;
const EXTERNAL_LANES = 16;
const MAX_BATCH = 100;
/** Two thirds of a lease remain after a kill, and the call must end within them. */
const LEASE_PER_TIMEOUT = 1.5;

/** Returns the name and text of each consumer's file. None has a URL or a secret. */
export function configFiles<Tx>(bus: Declarations<Tx>): [string, string][] {
  return [...bus.consumers.keys()].map((name) => [`${encodeURIComponent(name)}.toml`, stringify(config(bus, name))]);
}

/** Writes the files, and returns the options that name them. */
export function writeConfigs<Tx>(bus: Declarations<Tx>, folder: string): string[] {
  mkdirSync(folder, { recursive: true });
  const options = [];
  for (const [name, text] of configFiles(bus)) {
    writeFileSync(join(folder, name), text);
    options.push("--config", join(folder, name));
  }
  return options;
}

/** Returns the program's variables. They keep the passwords out of the process list. */
export function environment<Tx>(bus: Declarations<Tx>): NodeJS.ProcessEnv {
  const database = bus.store.database.url();
  const broker = bus.broker || process.env.AFTERCOMMIT_BROKER_URL || database;
  return {
    ...process.env,
    AFTERCOMMIT_DATABASE_URL: withSchema(database, bus.store.schema),
    AFTERCOMMIT_BROKER_URL: withSchema(broker, bus.store.schema),
  };
}

function withSchema(url: string, schema: string): string {
  if (!url.startsWith("postgres") || /[?&]schema=/.test(url)) {
    return url;
  }
  return `${url}${url.includes("?") ? "&" : "?"}schema=${schema}`;
}

function config<Tx>(bus: Declarations<Tx>, name: string): Settings {
  const routes = [...bus.routes.values()].filter((route) => route.consumer === name);
  if (routes.length === 0) {
    throw new Error(`the consumer ${name} has settings but no handler; correct its name, or import its module`);
  }
  const topics = [...new Set(routes.map((route) => route.type.topic))].sort();
  const { ignore = [], ...own } = bus.consumers.get(name) ?? {};
  const stated = { ...bus.settings, ...own };
  const file: Settings = {
    consumer: name,
    topics,
    secret: variable("AFTERCOMMIT_SECRET"),
    schema: bus.store.schema,
    relay: true,
    batch_format: true,
    ...defaults(routes, stated),
    ...stated,
  };

  const tables = new Map<string, Settings[]>();
  for (const route of routes) {
    tables.getOrInsert(route.type.name, []).push(table(route));
    if (route.recurring) {
      file.recurring = { ...(file.recurring as Settings), [route.type.name]: route.recurring };
    }
  }
  for (const ignored of ignore) {
    tables.getOrInsert(ignored, []).push({ sql: [] });
  }
  // An undeclared type may be one that a newer deployment handles, so it must wait as a dead letter.
  const others = bus.events.filter((type) => topics.includes(type.topic) && !tables.has(type.name));
  if (others.length > 0 && !tables.has("*")) {
    file.other_types = [...new Set(others.map((type) => type.name))].sort();
    tables.set("*", [{ sql: [] }]);
  }
  file.on = Object.fromEntries(tables.entries().map(([type, items]) => [type, items.length === 1 ? items[0] : items]));
  return file;
}

function defaults<Tx>(routes: Route<Tx>[], stated: Settings): Settings {
  const calls = routes.filter((route) => route.call);
  const hasOnlyCalls = calls.length === routes.length;
  const settings: Settings = { lanes: hasOnlyCalls ? EXTERNAL_LANES : TRANSACTION_LANES };
  if (hasOnlyCalls && !("ordered" in stated || "unordered" in stated)) {
    settings.unordered = true;
  } else if (routes.some((route) => route.type.key) && !stated.unordered) {
    // Another producer may set no key, and the declared order must still hold.
    settings.ordered_keyless = true;
  }
  if (calls.length > 0) {
    settings.lease = duration(LEASE_PER_TIMEOUT * Math.max(...calls.map((route) => route.timeoutMs)));
  }
  if (routes.some((route) => route.all)) {
    settings.max_batch = MAX_BATCH;
  }
  return settings;
}

function table<Tx>(route: Route<Tx>): Settings {
  return {
    post: variable("AFTERCOMMIT_HANDLER_URL"),
    version: route.type.version,
    timeout: duration(route.timeoutMs),
    external: route.call !== undefined,
    headers: { [ROUTE_HEADER]: route.name },
  };
}

function variable(name: string): string {
  return `\${${name}}`;
}

function duration(milliseconds: number): string {
  return `${Math.ceil(milliseconds)}ms`;
}

#!/usr/bin/env node
// `aftercommit --app FILE COMMAND`. Without `--app`, it is the program itself.

import { mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import type { Bus } from "./bus.ts";
import { configFiles, environment, writeConfigs } from "./config.ts";
import { become, supervise } from "./program.ts";

const USAGE = `Usage: aftercommit --app FILE COMMAND [ARGUMENTS]

FILE exports \`bus\`, and imports every module that declares a handler.

  worker [--url URL] [OPTIONS]  Run the handlers and the relay, with the options of \`aftercommit consume\`
  config [FOLDER]               Print or write the config files
  migrate                       Create the tables and queues

Any other command of the program, such as \`status\` or \`dlq list\`, runs with the bus's database and broker.`;

async function run(bus: Bus<unknown>, command: string, args: string[]): Promise<number> {
  if (command === "worker") {
    const index = args.indexOf("--url");
    return index < 0 ? bus.run({ args }) : bus.run({ url: args[index + 1], args: args.toSpliced(index, 2) });
  }
  if (command === "config") {
    const texts = configFiles(bus).map(([name, text]) => `# ${name}\n${text}`);
    const output = args[0] ? writeConfigs(bus, args[0]).join(" ") : texts.join("\n");
    // The process exits at once, because the application's pool would keep it running.
    await new Promise((resolve) => process.stdout.write(`${output.trimEnd()}\n`, resolve));
    return 0;
  }
  if (command !== "migrate") {
    return become([command, ...args], environment(bus));
  }
  using folder = mkdtempDisposableSync(join(tmpdir(), "aftercommit-"));
  return await supervise([command, ...writeConfigs(bus, folder.path), ...args], environment(bus));
}

const given = process.argv.slice(2);
const [option, file, command, ...args] = given;
if (option !== "--app") {
  if (option === undefined || option === "--help") {
    console.error(`${USAGE}\n`);
  }
  become(given, process.env);
}
if (!file || !command) {
  console.error(USAGE);
  process.exit(2);
}
const module = await import(pathToFileURL(file).href);
const bus = module.bus ?? module.default?.bus;
// Not `instanceof`, because a loader for CommonJS gives the application its own copy of the class.
if (!(bus?.routes instanceof Map)) {
  console.error(`error: ${file} has no export \`bus\` that is a Bus; add one`);
  process.exit(2);
}
process.exit(await run(bus, command, args));

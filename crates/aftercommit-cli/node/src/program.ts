// Finds and runs the program that the platform's package contains.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { createRequire } from "node:module";
import { constants } from "node:os";
import { promisify } from "node:util";

const SIGNALS = ["SIGINT", "SIGTERM"] as const;

export function program(): string {
  const name = `aftercommit-${process.platform}-${process.arch}`;
  try {
    return process.env.AFTERCOMMIT_PROGRAM || createRequire(import.meta.url).resolve(`${name}/aftercommit`);
  } catch (cause) {
    throw new Error(`the package ${name} with the program is missing; install it, or set AFTERCOMMIT_PROGRAM`, {
      cause,
    });
  }
}

/** Replaces this process with the program. */
export function become(options: string[], env: NodeJS.ProcessEnv): never {
  process.execve?.(program(), ["aftercommit", ...options], env);
  throw new Error(`the program does not run on ${process.platform}; use Linux or macOS`);
}

/** Runs the program until it exits, and returns its exit code. SIGTERM, Ctrl-C and `stop` shut it down gracefully. */
export async function supervise(options: string[], env: NodeJS.ProcessEnv, stop?: AbortSignal): Promise<number> {
  stop?.throwIfAborted();
  const child = spawn(program(), options, { env, stdio: "inherit" });
  const terminate = (): boolean => child.kill("SIGTERM");
  stop?.addEventListener("abort", terminate);
  for (const name of SIGNALS) {
    process.on(name, terminate);
  }
  try {
    const [code, signal] = (await once(child, "exit")) as [number | null, NodeJS.Signals];
    if (code !== null) {
      return code;
    }
    console.error(`error: the program aftercommit was ended by ${signal}; restart the worker`);
    return 128 + constants.signals[signal];
  } finally {
    stop?.removeEventListener("abort", terminate);
    for (const name of SIGNALS) {
      process.off(name, terminate);
    }
  }
}

export async function migrate(variables: NodeJS.ProcessEnv): Promise<void> {
  // A test must not reach the broker of the environment in which it runs.
  const { AFTERCOMMIT_BROKER_URL: _, ...env } = variables;
  await promisify(execFile)(program(), ["migrate"], { env });
}

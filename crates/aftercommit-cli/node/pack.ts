// node pack.ts VERSION PROGRAM FOLDER [PLATFORM...]
//
// Writes two archives to FOLDER: the package, and the one with PROGRAM for this platform. The first depends on the
// listed platforms' packages, and by default only on this one, so that a local build asks no registry for the others.

import { execFileSync } from "node:child_process";
import { cpSync, globSync, mkdtempDisposableSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";

const [version, program, output, ...listed] = process.argv.slice(2);
if (!version || !program || !output) {
  throw new Error("usage: node pack.ts VERSION PROGRAM FOLDER [PLATFORM...]");
}
const source = import.meta.dirname;
const destination = resolve(output);
const platform = `${process.platform}-${process.arch}`;
const platforms = listed.length > 0 ? listed : [platform];

function pack(manifest: object, fill: (folder: string) => void): void {
  using folder = mkdtempDisposableSync(join(tmpdir(), "aftercommit-"));
  fill(folder.path);
  for (const licence of globSync("*LICENSE*", { cwd: source })) {
    cpSync(join(source, licence), join(folder.path, licence), { dereference: true });
  }
  writeFileSync(join(folder.path, "package.json"), JSON.stringify({ ...manifest, version }, null, 2));
  execFileSync("npm", ["pack", "--silent", "--pack-destination", destination], { cwd: folder.path, stdio: "inherit" });
}

const { devDependencies: _, ...manifest } = JSON.parse(readFileSync(join(source, "package.json"), "utf8"));
const optionalDependencies = Object.fromEntries(platforms.map((name) => [`aftercommit-${name}`, version]));
pack({ ...manifest, optionalDependencies }, (folder) => {
  const compiler = join(source, "node_modules/.bin/tsc");
  execFileSync(compiler, ["--project", source, "--outDir", join(folder, "dist")], { stdio: "inherit" });
});
pack(
  {
    name: `aftercommit-${platform}`,
    description: `The program aftercommit for ${platform}`,
    license: manifest.license,
    os: [process.platform],
    cpu: [process.arch],
    libc: process.platform === "linux" ? ["glibc"] : undefined,
    preferUnplugged: true,
  },
  (folder) => cpSync(program, join(folder, "aftercommit"), { dereference: true }),
);

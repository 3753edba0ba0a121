/** An empty application directory outside the repository, into which tests install packed packages. */
import { execFile, execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import root from '../../../package.json' with { type: 'json' };

export const ROOT = join(import.meta.dirname, '../../..');

export class Project {
  readonly #dir = mkdtempSync(join(tmpdir(), 'quorate-app-'));

  path(...parts: string[]): string {
    return join(this.#dir, ...parts);
  }

  /** Runs a program in the project and returns its trimmed output. */
  async run(program: string, ...args: string[]): Promise<string> {
    const { stdout } = await promisify(execFile)(program, args, { cwd: this.#dir, timeout: 200_000 }).catch((error) => {
      throw new Error(error.message + error.stdout);
    });
    return stdout.trim();
  }

  /** Writes the files of a release to the project's `release/`. Uses the current build, which other tests are running. */
  async pack(): Promise<void> {
    await this.run(process.execPath, join(ROOT, 'deploy/build/pack.ts'), 'release');
  }

  tarball(name: string): string {
    return this.path(`release/${name}-${root.version}.tgz`);
  }

  /** Installs without a registry: unpacks the package and links only the declared dependencies that it does not contain. */
  install(name: string): void {
    const target = this.path('node_modules', name);
    mkdirSync(target, { recursive: true });
    execFileSync('tar', ['-xzf', this.tarball(name), '-C', target, '--strip-components=1']);
    const { dependencies } = JSON.parse(readFileSync(join(target, 'package.json'), 'utf8'));
    for (const dependency of Object.keys(dependencies))
      if (!existsSync(join(target, 'node_modules', dependency)))
        this.link(dependency, join(name, 'node_modules', dependency));
  }

  /** Links a package from the repository's `node_modules` to `path` in the project's. */
  link(name: string, path = name): void {
    const target = this.path('node_modules', path);
    mkdirSync(dirname(target), { recursive: true });
    symlinkSync(join(ROOT, 'node_modules', name), target);
  }

  remove(): void {
    rmSync(this.#dir, { recursive: true });
  }
}

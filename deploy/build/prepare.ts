/** The script `prepare`, which builds `dist/` after `npm install` in a checkout, and for an install from a Git URL. */
import { execSync } from 'node:child_process';
import { existsSync, lstatSync, mkdirSync, readlinkSync, unlinkSync } from 'node:fs';
import { join, resolve } from 'node:path';
import root from '../../package.json' with { type: 'json' };

const ROOT = join(import.meta.dirname, '../..');
const { env } = process;

/**
 * For a Git URL, npm runs `npm install` in a temporary clone. npm 11 passes `--global` on to that command, which then
 * installs no build tools, and puts a link to the clone where the package is about to be unpacked.
 */
function repairGlobalInstall(): void {
  const modules = join(env['npm_config_global_prefix']!, process.platform === 'win32' ? '' : 'lib', 'node_modules');
  const target = join(modules, root.name);
  const isLink = lstatSync(target, { throwIfNoEntry: false })?.isSymbolicLink();
  if (isLink && resolve(modules, readlinkSync(target)) === ROOT && ROOT.includes('git-clone')) {
    unlinkSync(target);
    mkdirSync(target);
  }
  execSync('npm ci --global=false --include=dev --ignore-scripts', { cwd: ROOT, stdio: 'inherit' });
}

// `npx quorate` in a checkout runs this script each time, and hides its output.
const isBuiltForNpx = env['npm_command'] === 'exec' && existsSync(join(ROOT, root.bin.quorate));
// npm sets this variable for the `npm install` in the clone, and runs this script again when it packs the clone.
const isBuiltLater = env['_PACOTE_NO_PREPARE_'] !== undefined;

if (!isBuiltForNpx && !isBuiltLater) {
  if (env['npm_config_global'] === 'true' && !existsSync(join(ROOT, 'node_modules'))) repairGlobalInstall();
  await import('./main.ts');
}

/** Lets the examples, and programs that users try in a checkout, import the client by the name of its package. */
import { cpSync, existsSync, realpathSync, rmSync, symlinkSync } from 'node:fs';
import { join, relative } from 'node:path';

const ROOT = join(import.meta.dirname, '../..');
const PACKAGE = join(ROOT, 'dist/kv/client');

const modules = realpathSync(join(ROOT, 'node_modules'));
const link = join(modules, 'quorate-client');
if (!existsSync(link) || realpathSync(link) !== realpathSync(PACKAGE)) {
  rmSync(link, { recursive: true, force: true });
  try {
    symlinkSync(relative(modules, PACKAGE), link, 'junction');
  } catch {
    // Some file systems have no links, such as exFAT and many network shares.
    cpSync(PACKAGE, link, { recursive: true });
  }
}

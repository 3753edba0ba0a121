/** Packs the built client without the server, as `quorate-client-VERSION.tgz` in the working directory. */
import { execFileSync } from 'node:child_process';
import { cpSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import root from '../../package.json' with { type: 'json' };

const ROOT = join(import.meta.dirname, '../..');
const { version, license, type, engines, main } = root;
const manifest = {
  name: 'quorate-client',
  description: 'The client for Quorate, a sharded, strongly consistent key-value store',
  version,
  license,
  type,
  engines,
  main,
  sideEffects: false,
  exports: { '.': root.exports['.'] },
  // Only the declarations import these.
  dependencies: { '@types/node': '>=20', zod: root.dependencies.zod },
};

const staging = mkdtempSync(join(tmpdir(), 'quorate-client-'));
try {
  for (const path of ['dist/kv/client', 'dist/kv/api', 'dist/cjs', 'LICENSE']) {
    cpSync(join(ROOT, path), join(staging, path), { recursive: true });
  }
  cpSync(join(ROOT, 'docs/client.md'), join(staging, 'README.md'));
  writeFileSync(join(staging, 'package.json'), JSON.stringify(manifest, null, 2));
  execFileSync('npm', ['pack', '--loglevel=error', staging], { stdio: 'inherit' });
} finally {
  rmSync(staging, { recursive: true });
}

import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { MAY_MOUNT } from '../../e2e/support/mounts.ts';

it.skipIf(!MAY_MOUNT)('saves a fence and survives a partial write on a full disk', () => {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-identity-'));
  const script = join(directory, 'script.mts');
  writeFileSync(
    script,
    `
import { openSync, writeSync, rmSync, truncateSync } from 'node:fs';
import { openIdentity, savePeers } from '${join(import.meta.dirname, '../../../src/kv/node/identity.ts')}';
import { loadFences, saveFence } from '${join(import.meta.dirname, '../../../src/kv/node/marker-files.ts')}';
const dir = process.argv[2];
const identity = openIdentity(dir, 'n1');
const fd = openSync(dir + '/ballast', 'a');
let size = 0;
try { for (;;) size += writeSync(fd, Buffer.alloc(4096)); } catch {}
saveFence(dir, identity.incarnation, 'replaced');
console.log(loadFences(dir, identity.incarnation).get(identity.incarnation));
truncateSync(dir + '/ballast', size - 4096);
const peer = (i) => ['quorate-' + i, {
  address: 'quorate-' + i + '.quorate.production.svc.cluster.local:7101', incarnation: 'ab'.repeat(16),
}];
try {
  savePeers(dir, identity, new Map(Array.from({ length: 40 }, (_, i) => peer(i))));
} catch (error) { console.log('rejected', error.code); }
rmSync(dir + '/ballast');
console.log(openIdentity(dir, 'n1').incarnation === identity.incarnation ? 'same' : 'another');
`,
  );
  const mount = `mount -t tmpfs -o size=1m tmpfs ${directory}/disk && ` + `exec node ${script} ${directory}/disk`;
  try {
    const output = execFileSync('unshare', ['-m', 'sh', '-c', `mkdir ${directory}/disk && ${mount}`], {
      encoding: 'utf8',
    });
    expect(output).toMatch(/^replaced$/m);
    expect(output.trim().split('\n').at(-1)).toBe('same');
  } finally {
    rmSync(directory, { recursive: true });
  }
});

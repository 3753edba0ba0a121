/** Backups whose author recomputed the checksums. */
import { execFileSync } from 'node:child_process';
import { mkdirSync, renameSync, symlinkSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { joinRecords } from '../../../../src/kv/api/format/backup-page.ts';
import { BackupReader } from '../../../../src/kv/tools/backup/archive/backup-reader.ts';
import { sha256 } from '../../../../src/kv/tools/backup/archive/cipher.ts';
import { MANIFEST_FILE } from '../../../../src/kv/tools/backup/archive/manifest.ts';
import { openTarget } from '../../../../src/kv/tools/backup/archive/open-target.ts';
import { BackupError, MAX_FILE_BYTES, type Target } from '../../../../src/kv/tools/backup/archive/target.ts';
import { needsPosix } from '../../../support/platform.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';
import { FORGED_RECORDS } from './forged-records.ts';
import { MemoryTarget } from './memory-target.ts';
import { keyRecord, keyRecords, writeBackup } from './sample-backup.ts';

const ROLE = { name: 'app', grants: [{ prefix: 'app/', access: 'read' }] } as const;
const TOKEN = { hash: 'a'.repeat(64), name: 'web', roles: ['app'], created_ms: 1, expires_ms: null };
const ESCAPE = '\x1b]0;title\x07';

async function verify(target: Target): Promise<BackupReader> {
  const backup = await BackupReader.open(target, null);
  await backup.verify();
  return backup;
}

async function sample(): Promise<MemoryTarget> {
  const target = new MemoryTarget();
  await writeBackup(target, keyRecords(40), null, {}, { roles: [ROLE], tokens: [TOKEN] });
  return target;
}

const manifestOf = ({ files }: MemoryTarget) => JSON.parse(String(files.get(MANIFEST_FILE)));

/** Sets the field at a dotted path of the manifest, and makes the checksum match. */
function forge(target: MemoryTarget, path: string, value: unknown): MemoryTarget {
  const { sha256: _, ...fields } = manifestOf(target);
  const names = path.split('.');
  const parent = names.slice(0, -1).reduce((object, name) => object[name], fields);
  Object.defineProperty(parent, names.at(-1)!, { value, enumerable: true });
  const text = JSON.stringify({ ...fields, sha256: sha256(JSON.stringify(fields)) }, null, 2);
  target.files.set(MANIFEST_FILE, Buffer.from(`${text}\n`));
  return target;
}

async function withFirstFile(bytes: Buffer): Promise<MemoryTarget> {
  const target = await sample();
  const [file] = manifestOf(target).contents.files;
  target.files.set(file.name, bytes);
  return forge(target, 'contents.files.0', { ...file, bytes: bytes.length, sha256: sha256(bytes) });
}

const emptyShard = { shard: 's1', slots: [], revision: 1, clock_ms: 1, keys: 0, bytes: 0, digest: '0'.repeat(32) };

it.each([
  ['encryption', 'rot13', 'encryption'],
  ['version', { toString: 1 }, 'does not describe'],
  ['contents.cluster_id', ESCAPE, 'cluster_id'],
  ['contents.created', `Jan 1 2020 (${ESCAPE})`, 'created'],
  ['contents.files.0.name', '/etc/passwd', 'name'],
  ['contents.files.0.bytes', -1, 'bytes'],
  ['contents.files.0.shard', 's9', 'belongs to no shard'],
  ['contents.shards.0.revision', Number.MAX_SAFE_INTEGER, 'revision'],
  ['contents.shards.0.slots', [[0, 2 ** 50]], 'slots'],
  ['contents.shards.1', emptyShard, 'listed twice'],
  ['contents.access', 'admin', 'access'],
  ['contents.access.roles.0.name', 'admin', 'built-in'],
  ['contents.access.roles.1', ROLE, 'distinct names'],
  ['contents.access.tokens.0.name', ESCAPE, 'printable'],
  ['contents.access.tokens.0.created_ms', 9e15, 'created_ms'],
  ['contents.access.tokens.0.roles', ['payments'], 'payments is not in the backup'],
  ['contents.access.tokens.1', { ...TOKEN, hash: `${'a'.repeat(63)}b`, roles: ['admin'] }, 'distinct ids'],
])('rejects a manifest with a forged %s', async (path, value, problem) => {
  await expect(verify(forge(await sample(), path, value))).rejects.toThrow(problem);
});

it.each([
  ['built in', []],
  ['user-defined, as release 0.3.0 allowed', [{ ...ROLE, name: 'backup' }]],
])('accepts tokens whose role backup is %s', async (_, roles) => {
  const access = { roles, tokens: [{ ...TOKEN, roles: ['backup'] }] };
  expect((await verify(forge(await sample(), 'contents.access', access))).manifest.access).toEqual(access);
});

it('rejects a file that is listed twice, and deeply nested JSON', async () => {
  const target = await sample();
  forge(target, 'contents.files.1', manifestOf(target).contents.files[0]);
  await expect(verify(target)).rejects.toThrow('a file is listed twice');
  target.files.set(MANIFEST_FILE, Buffer.from(`{"a":${'['.repeat(100_000)}${']'.repeat(100_000)}}`));
  await expect(verify(target)).rejects.toThrow('nested');
});

it('rejects any changed field with a BackupError, or returns a manifest without control characters', {
  tags: 'slow',
}, async () => {
  const original = await sample();
  const pathsOf = (value: unknown, at: string[]): string[][] =>
    typeof value === 'object' && value !== null
      ? [at, [...at, '__proto__'], ...Object.entries(value).flatMap(([name, each]) => pathsOf(each, [...at, name]))]
      : [at];
  const paths = pathsOf(manifestOf(original), []).filter(([first]) => first !== undefined && first !== 'sha256');
  const extremes = fc.constantFrom(-1, 2 ** 32, 2 ** 53, 1e308, ESCAPE, '../x', { toString: 0, polluted: true }, [[]]);
  const property = fc.property(
    fc.constantFrom(...paths),
    fc.oneof(extremes, fc.jsonValue({ maxDepth: 2 })),
    async (path, value) => {
      const target = new MemoryTarget();
      for (const [name, bytes] of original.files) target.files.set(name, bytes);
      const outcome = await verify(forge(target, path.join('.'), value)).catch((error: unknown) => error);
      // Grants are binary, and the commands escape them.
      const withoutGrants = (name: string, each: unknown) => (name === 'grants' ? undefined : each);
      if (outcome instanceof BackupReader)
        expect(JSON.stringify(outcome.manifest, withoutGrants)).not.toContain('\\u001b');
      else expect(outcome).toBeInstanceOf(BackupError);
      expect({}).not.toHaveProperty('polluted');
    },
  );
  await fc.assert(property, { numRuns: 1_000, seed: 1 });
});

it.each(Object.keys(FORGED_RECORDS))('rejects %s', async (name) => {
  const target = await withFirstFile(gzipSync(joinRecords([FORGED_RECORDS[name]!()]), { level: 1 }));
  await expect(verify(target)).rejects.toThrow(/^backup file \S+ has /);
});

it.each([
  ['a', 'a'],
  ['b', 'a', 'b'],
  ['b', 'c', 'b', 'a'],
])('rejects a repeated key in %s %s', async (...names) => {
  const target = new MemoryTarget();
  await writeBackup(
    target,
    names.map((name) => keyRecord(name)),
  );
  await expect(verify(target)).rejects.toThrow('repeats a key');
});

it('stops decompressing a file at the limit', async () => {
  const member = gzipSync(Buffer.alloc(1024 * 1024));
  const target = await withFirstFile(Buffer.concat(Array.from({ length: 500 }, () => member)));
  await expect(verify(target)).rejects.toThrow('cannot be decompressed');
});

function createSparse(path: string): void {
  writeFileSync(path, '');
  truncateSync(path, MAX_FILE_BYTES + 1);
}

it.for([
  ['a link to a valid file', (path: string) => symlinkSync(`${path}.moved`, path), 'symbolic link'],
  ['a link to a device', (path: string) => symlinkSync('/dev/zero', path), 'symbolic link'],
  ['a FIFO', (path: string) => execFileSync('mkfifo', [path]), 'not a regular file'],
  ['a directory', (path: string) => mkdirSync(path), 'not a regular file'],
  ['a huge file', createSparse, 'larger than'],
] as const)(
  'rejects %s in place of a data file or the manifest',
  { tags: 'slow' },
  async ([what, create, problem], context) => {
    if (/link|FIFO/.test(what)) needsPosix(context, 'symbolic links and FIFOs');
    const directory = temporaryDirectory();
    const target = await openTarget(directory);
    const { files } = await writeBackup(target, keyRecords(1));
    for (const name of [files[0]!.name, MANIFEST_FILE]) {
      const path = join(directory, name);
      renameSync(path, `${path}.moved`);
      create(path);
      await expect(verify(target)).rejects.toThrow(new RegExp(`${name}: .*${problem}`));
    }
  },
);

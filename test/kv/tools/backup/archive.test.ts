/** The backup format: round trips, and detection of every kind of change to the files. */
import { readdirSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { describe, expect, it } from 'vitest';
import { BackupReader } from '../../../../src/kv/tools/backup/archive/backup-reader.ts';
import { BackupWriter } from '../../../../src/kv/tools/backup/archive/backup-writer.ts';
import { Cipher } from '../../../../src/kv/tools/backup/archive/cipher.ts';
import { readKeyFile } from '../../../../src/kv/tools/backup/archive/key-file.ts';
import { decodeManifest, encodeManifest, MANIFEST_FILE } from '../../../../src/kv/tools/backup/archive/manifest.ts';
import { openTarget } from '../../../../src/kv/tools/backup/archive/open-target.ts';
import type { Target } from '../../../../src/kv/tools/backup/archive/target.ts';
import { needsPosix } from '../../../support/platform.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';
import { MemoryTarget } from './memory-target.ts';
import { keyRecords, writeBackup } from './sample-backup.ts';

const SECRET = Buffer.alloc(32, 1);
const RECORDS = keyRecords(70);

const verify = async (target: Target, secret: Buffer | null) => (await BackupReader.open(target, secret)).verify();

async function sample(secret: Buffer | null) {
  const target = new MemoryTarget();
  const manifest = await writeBackup(target, RECORDS, secret);
  return { target, manifest, files: target.files, first: manifest.files[0]!.name, second: manifest.files[1]!.name };
}

const flipped = (bytes: Buffer, at: number) => Buffer.from(bytes).fill(bytes[at]! ^ (1 << (at % 8)), at, at + 1);

describe.each([
  ['a plain backup', null],
  ['an encrypted backup', SECRET],
])('%s', (_, secret) => {
  it('returns its records, and has its manifest written last', async () => {
    const { target, files } = await sample(secret);
    await verify(target, secret);
    const read: Buffer[] = [];
    for await (const records of (await BackupReader.open(target, secret)).records()) read.push(...records);
    expect(read).toEqual(RECORDS);
    expect([...files.keys()].indexOf(MANIFEST_FILE)).toBe(3);
  });

  it('reports a truncated, changed or missing file by name', async () => {
    const { target, files } = await sample(secret);
    for (const [name, bytes] of [...files]) {
      files.set(name, bytes.subarray(0, -10));
      await expect(verify(target, secret)).rejects.toThrow(new RegExp(`${name} is .*truncated`));
      files.set(name, flipped(bytes, 100));
      await expect(verify(target, secret)).rejects.toThrow(`${name} is corrupt`);
      files.delete(name);
      await expect(verify(target, secret)).rejects.toThrow(`${name} is missing`);
      files.set(name, bytes);
    }
  });

  it('detects a flipped bit in any byte of the manifest', { tags: 'slow' }, async () => {
    const bytes = (await sample(secret)).files.get(MANIFEST_FILE)!;
    for (const at of bytes.keys()) expect(() => decodeManifest(flipped(bytes, at), secret)).toThrow('is corrupt');
  });

  it('detects swapped files', async () => {
    const { target, files, first, second } = await sample(secret);
    const bytes = files.get(first)!;
    files.set(first, files.get(second)!).set(second, bytes);
    await expect(verify(target, secret)).rejects.toThrow(first);
  });
});

describe('encryption', () => {
  it('hides the manifest and the records', async () => {
    const [plain, sealed] = [await sample(null), await sample(SECRET)];
    expect(String(plain.files.get(MANIFEST_FILE))).toContain('source-cluster');
    expect(String(gunzipSync(plain.files.get(plain.first)!))).toContain('value of k0');
    expect(String(sealed.files.get(MANIFEST_FILE))).not.toContain('source-cluster');
    expect(() => gunzipSync(sealed.files.get(sealed.first)!)).toThrow();
  });

  it('rejects a wrong key, no key, and a plain backup in place of an encrypted one', async () => {
    const { target } = await sample(SECRET);
    await expect(verify(target, Buffer.alloc(32, 2))).rejects.toThrow('wrong key');
    await expect(verify(target, null)).rejects.toThrow('--key-file');
    await expect(verify((await sample(null)).target, SECRET)).rejects.toThrow('not encrypted');
  });

  it('binds a file to its name and its backup', () => {
    const sealed = new Cipher(SECRET, 'a').seal('1', Buffer.from('text'));
    expect(String(new Cipher(SECRET, 'a').open('1', sealed))).toBe('text');
    expect(new Cipher(SECRET, 'a').open('2', sealed)).toBeNull();
    expect(new Cipher(SECRET, 'b').open('1', sealed)).toBeNull();
  });

  it('ignores the final line break of a key file, and rejects a short one', async () => {
    const file = join(temporaryDirectory(), 'key');
    await expect(readKeyFile(file)).rejects.toThrow('cannot read the key file');
    writeFileSync(file, `${SECRET}\n`);
    expect(await readKeyFile(file)).toEqual(SECRET);
    writeFileSync(file, 'password');
    await expect(readKeyFile(file)).rejects.toThrow('fewer than 32 bytes');
  });
});

describe('the manifest', () => {
  it('must match the records and have a supported level', async () => {
    const { target, files, manifest } = await sample(null);
    for (const [change, error] of [
      [{ files: manifest.files.slice(1) }, 'do not match the manifest'],
      [{ shards: [{ ...manifest.shards[0]!, digest: '0' }] }, 'do not match the manifest'],
      [{ level: 99 }, 'feature level 99'],
    ] as const) {
      files.set(MANIFEST_FILE, encodeManifest({ ...manifest, ...change }, null));
      await expect(verify(target, null)).rejects.toThrow(error);
    }
  });

  it('must cover each slot once and name no file outside the backup', async () => {
    const { manifest } = await sample(null);
    const half = { ...manifest.shards[0]!, slots: [[0, 8_191] as const] };
    expect(() => encodeManifest({ ...manifest, shards: [half, half] }, null)).toThrow('exactly once');
    const files = [{ ...manifest.files[0]!, name: '../secret' }];
    expect(() => encodeManifest({ ...manifest, files }, null)).toThrow('files.0.name');
  });
});

describe('writing', () => {
  it('creates files that only the owner can read, and never overwrites a backup', async (context) => {
    needsPosix(context, 'file modes');
    const directory = join(temporaryDirectory(), 'a', 'b');
    const target = await openTarget(directory);
    await writeBackup(target, RECORDS);
    await expect(writeBackup(target, [])).rejects.toThrow('already holds a backup');
    await verify(target, null);
    const modes = ['.', ...readdirSync(directory)].map((name) => statSync(join(directory, name)).mode & 0o777);
    expect(modes).toEqual([0o700, 0o600, 0o600, 0o600, 0o600]);
  });

  it('writes beside the temporary file of a killed writer with the same process ID, as in a container', async () => {
    const directory = temporaryDirectory();
    writeFileSync(join(directory, `${MANIFEST_FILE}.${process.pid}.tmp`), 'unfinished');
    const target = await openTarget(directory);
    await writeBackup(target, RECORDS);
    await verify(target, null);
  });

  it('leaves nothing after an abort, even with writes in flight', async () => {
    const target = new MemoryTarget();
    const writer = await BackupWriter.open(target, null, 1);
    await writer.part('s1', RECORDS.slice(0, 2));
    const running = expect(writer.part('s2', RECORDS)).rejects.toThrow('aborted');
    await new Promise(setImmediate);
    await Promise.all([writer.abort(), running]);
    expect(target.files.size).toBe(0);
  });

  it('rejects an invalid location or S3 configuration', { tags: 'slow' }, async () => {
    await expect(openTarget('gs://bucket/a')).rejects.toThrow('neither a directory nor');
    await expect(openTarget('s3://', {})).rejects.toThrow('bucket name');
    await expect(openTarget('s3://bucket', { AWS_ENDPOINT_URL: 'host:9000' })).rejects.toThrow('AWS_ENDPOINT_URL');
    await expect(openTarget('s3://bucket', { AWS_ACCESS_KEY_ID: 'a' })).rejects.toThrow('AWS_SECRET_ACCESS_KEY');
  });
});

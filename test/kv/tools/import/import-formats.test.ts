/** Parsing of import input, split into chunks of one byte. */
import { Readable } from 'node:stream';
import { describe, expect, it } from 'vitest';
import { readEtcd, readEtcdTtls, readJsonLines } from '../../../../src/kv/tools/import/import-formats.ts';
import { SkippedKeys } from '../../../../src/kv/tools/import/skipped-keys.ts';

const bytesOf = (text: string | Buffer) => Readable.from([...Buffer.from(text)].map((byte) => Buffer.of(byte)));

const leased = (key: string) => ({ reason: 'lease', keys: 1, examples: [Buffer.from(key)] });

describe('JSON lines', () => {
  const read = (text: string | Buffer, skipped = new SkippedKeys()) =>
    Readable.from(readJsonLines(bytesOf(text), skipped)).toArray();

  it('skips list items with a lease, which would become permanent', async () => {
    const skipped = new SkippedKeys();
    const items = await read('{"key":"a","value":"","lease":"1f"}\n{"key":"b","value":""}', skipped);
    expect(items).toMatchObject([{ position: 'line 2' }]);
    expect(skipped.groups).toEqual([leased('a')]);
  });

  it('accepts a byte order mark, CRLF, blank lines and a missing last newline', async () => {
    const last = { key: '/w==', key_encoding: 'base64', value: '', content_type: 'a/b', expires_in: 5, revision: '7' };
    expect(await read(`\ufeff{"key":"é","value":"\u2028"}\r\n\n${JSON.stringify(last)}`)).toEqual([
      {
        key: Buffer.from('é'),
        value: Buffer.from('\u2028'),
        contentType: null,
        expiresInMs: null,
        position: 'line 1',
        logStamp: undefined,
        revision: undefined,
      },
      {
        key: Buffer.of(0xff),
        value: Buffer.of(),
        contentType: 'a/b',
        expiresInMs: 5,
        position: 'line 3',
        logStamp: undefined,
        revision: '7',
      },
    ]);
  });

  it.each([
    ['{"key":"a","value":"secret', 'is not valid JSON'],
    ['{"key":"a","value":"\xff"}', 'is not valid UTF-8'],
    ['[]', 'Invalid input: expected object'],
    ['{"header":{"cluster_id":1},"kvs":[]}', 'is the output of etcdctl; add --format etcd'],
    ['{"key":"a"}', 'value: '],
    ['{"key":"","value":""}', 'key: must be 1 to 1024 bytes'],
    ['{"key":"\\ud800","value":""}', 'key: is not valid utf8'],
    ['{"key":"a","value":"!","encoding":"base64"}', 'value: is not valid base64'],
    ['{"key":"a","value":"","expires_in":-1}', 'expires_in: '],
    ['{"key":"a","value":"","expires_at":1900000000}', 'expires_at: must be in milliseconds'],
    ['{"key":"a","value":"","expires_at":1,"expires_in":1}', 'expires_at: cannot be combined'],
    ['{"key":"a","value":"","encodng":"base64"}', 'Unrecognized key: "encodng"'],
  ])('reports the line number of %s', async (line, reason) => {
    await expect(read(Buffer.from(`{"key":"a","value":""}\n${line}\n`, 'latin1'))).rejects.toThrow(`line 2: ${reason}`);
  });

  it.each([
    ['[{"key":"a","value":""}]', "line 1: begins a JSON array; write one object per line, as with jq -c '.[]'"],
    ['\n[\n  {"key":"a","value":""}\n]\n', 'line 2: begins a JSON array'],
    ['{\n  "key": "a",\n  "value": ""\n}\n', 'line 1: begins an object of several lines'],
  ])('names the form of %j', async (text, reason) => {
    await expect(read(text)).rejects.toThrow(reason);
  });
});

describe('etcd output', () => {
  const HEADER = '"header":{"cluster_id":14841639068965178418,"revision":3}';
  const read = (text: string, skipped = new SkippedKeys()) => Readable.from(readEtcd(bytesOf(text), skipped)).toArray();

  it('reads keys and empty values after a byte order mark, and skips keys with a lease', async () => {
    const skipped = new SkippedKeys();
    const kvs = '[{"key":"YQ==","value":"MQ==","lease":"0"},{"key":"Yg=="},{"key":"Yw==","lease":7587869753155676932}]';
    const items = await read(`\ufeff{${HEADER},"kvs":${kvs},"count":3}\r\n`, skipped);
    expect(items.map(({ key, value }) => `${key}=${value}`)).toEqual(['a=1', 'b=']);
    expect(skipped.groups).toEqual([leased('c')]);
  });

  it('accepts a dump of empty values if one of them is written out', async () => {
    expect(await read(`{${HEADER},"kvs":[{"key":"YQ==","value":""},{"key":"Yg=="}]}`)).toHaveLength(2);
  });

  it('gives keys the remaining TTLs of their leases, and skips those whose lease has ended', async () => {
    const leases = '{"ttl":59,"keys":["YQ==","Yg=="]}\n{"ttl":9,"keys":null}\n{"ttl":-1,"keys":["Yw=="]}\n';
    const kvs = '[{"key":"YQ==","lease":7},{"key":"Yg==","value":"MQ=="},{"key":"Yw==","lease":8}]';
    const skipped = new SkippedKeys();
    const ttls = await readEtcdTtls(bytesOf(leases));
    const items = readEtcd(bytesOf(`{${HEADER},"kvs":${kvs}}`), skipped, ttls);
    expect(await Readable.from(items).toArray()).toMatchObject([
      { position: 'entry 1 ("a")', expiresInMs: 60_000 },
      { position: 'entry 2 ("b")', expiresInMs: null },
    ]);
    expect(skipped.groups).toEqual([leased('c')]);
    await expect(readEtcdTtls(bytesOf('found 2 leases'))).rejects.toThrow('--etcd-leases: line 1: is not valid JSON');
  });

  it('accepts a result without keys', async () => {
    expect(await read(`{${HEADER}}\n`)).toEqual([]);
  });

  it.each([
    ['', 'not the output of'],
    ['{"key":"a","value":"1"}', 'not the output of'],
    [`{${HEADER},"kvs":[{"key":"YQ=="},{"ke`, 'entry 2: is truncated'],
    [`{${HEADER},"kvs":[{"key":"YQ=="}]}\n{${HEADER}}`, 'entry 2: is truncated or not valid JSON'],
    [`{${HEADER},"kvs":[{"key":"!"}]}`, 'entry 1: key: is not valid base64'],
    [`{${HEADER},"kvs":[{"key":"Y\ufeffQ==","value":""}]}`, 'key: is not valid base64'],
    [`{${HEADER},"kvs":[{"key":"YQ==","value":"\ufeffMQ=="}]}`, 'value: is not valid base64'],
    [`{${HEADER},"kvs":[{"key":"YQ==","value":"M\\uFEffQ=="}]}`, 'value: is not valid base64'],
    [`{${HEADER},"succeeded":true,"responses":[{"kvs":[]}]}`, 'it has the field "succeeded"'],
    [`{${HEADER},"responses":[]}`, 'it has the field "responses"'],
    [`{${HEADER},"deleted":1,"prev_kvs":[{"key":"YQ=="}]}`, 'it has the field "deleted"'],
    [`{${HEADER},"members":[]}`, 'it has the field "members"'],
    [`{${HEADER},"kvs":{"key":"YQ==","value":"MQ=="}}`, 'kvs is not a list'],
    [`{${HEADER},"kvs":"YQ=="}`, 'kvs is not a list'],
    [`{${HEADER}}\\u`, 'not valid JSON'],
  ])('rejects %s', async (text, reason) => {
    await expect(read(text)).rejects.toThrow(reason);
  });
});

import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, describe, expect, it } from 'vitest';
import { hasLog, openIdentity, saveIdentity, savePeers } from '../../../src/kv/node/identity.ts';
import type { PeerAddress } from '../../../src/raft/index.ts';
import { needsPosix } from '../../support/platform.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

describe('node.json', () => {
  let directory: string;
  beforeEach(() => {
    directory = temporaryDirectory();
  });

  it('keeps the identity from the first start', () => {
    const data = join(directory, 'not', 'there', 'yet');
    const first = openIdentity(data, 'n1');
    expect(first).toEqual({
      minLevel: 1,
      clockOffsetMs: 0,
      id: 'n1',
      incarnation: expect.stringMatching(/^[0-9a-f]{32}$/),
      clusterId: null,
      peers: new Map(),
    });
    expect(openIdentity(data, 'n1')).toEqual(first);
    saveIdentity(data, { ...first, clusterId: 'c' });
    expect(openIdentity(data, 'n1')).toEqual({ ...first, clusterId: 'c' });
    expect(openIdentity(join(directory, 'other'), 'n1').incarnation).not.toBe(first.incarnation);
  });

  it('is created in a directory that other users cannot read', (context) => {
    needsPosix(context, 'file modes');
    openIdentity(join(directory, 'data'), 'n1');
    expect(statSync(join(directory, 'data')).mode & 0o777).toBe(0o700);
  });

  it('stores peers and is rewritten only when they change', () => {
    const file = join(directory, 'node.json');
    const first = { ...openIdentity(directory, 'n4'), clusterId: 'c' };
    const [n1, n2] = [
      { address: 'h1:7101', incarnation: 'a1' },
      { address: 'h2:7101', incarnation: null },
    ];
    const peers = new Map<string, PeerAddress>([
      ['n2', n2],
      ['n1', n1],
    ]);
    const joined = savePeers(directory, first, peers);
    expect(joined).toEqual({ ...first, peers });
    expect(openIdentity(directory, 'n4')).toEqual(joined);
    // Every write replaces the inode.
    const { ino } = statSync(file);
    expect(savePeers(directory, joined, new Map([...peers].reverse()))).toBe(joined);
    expect(statSync(file).ino).toBe(ino);

    const moved = savePeers(directory, joined, new Map([...peers, ['n2', { ...n2, address: 'h9:7101' }]]));
    expect(openIdentity(directory, 'n4').peers.get('n2')).toEqual({ address: 'h9:7101', incarnation: null });
    const shown = savePeers(directory, moved, new Map([...moved.peers, ['n2', { ...n2, incarnation: 'b2' }]]));
    expect(openIdentity(directory, 'n4').peers.get('n2')).toEqual({ address: 'h2:7101', incarnation: 'b2' });
    const fewer = savePeers(directory, shown, new Map([['n1', n1]]));
    expect(openIdentity(directory, 'n4').peers).toEqual(new Map([['n1', n1]]));
    savePeers(directory, fewer, new Map());
    expect(openIdentity(directory, 'n4').peers).toEqual(new Map());
  });

  it('loads without incarnations', () => {
    const incarnation = '0123456789abcdef0123456789abcdef';
    const peers = '"peers":{"n2":"h2:7101"}';
    writeFileSync(
      join(directory, 'node.json'),
      `{"format":3,"min_level":1,"id":"n1","incarnation":"${incarnation}","cluster_id":"c",${peers}}`,
    );
    expect(openIdentity(directory, 'n1').peers).toEqual(new Map([['n2', { address: 'h2:7101', incarnation: null }]]));
  });

  it('loads without peers', () => {
    const incarnation = '0123456789abcdef0123456789abcdef';
    writeFileSync(
      join(directory, 'node.json'),
      `{"format":3,"min_level":1,"id":"n1","incarnation":"${incarnation}","cluster_id":"c"}`,
    );
    expect(openIdentity(directory, 'n1')).toEqual({
      id: 'n1',
      clockOffsetMs: 0,
      incarnation,
      minLevel: 1,
      clusterId: 'c',
      peers: new Map(),
    });
  });

  it.each([
    ['a level that this build lacks', '{"format":3,"min_level":9,"new_field":1}', 'needs a build with feature level 9'],
    ['a newer format', '{"format":4}', 'needs a newer version'],
    ['the format of 0.1.0', '{"format":1,"id":"n9","cluster_id":null}', /backup create.*quorate restore/],
    ['the format of 0.2.0', '{"format":2,"id":"n1","cluster_id":"c"}', /backup create.*quorate restore/],
  ])('with %s is refused, and the directory stays untouched', (_, text, message) => {
    writeFileSync(join(directory, 'node.json'), text);
    expect(() => openIdentity(directory, 'n1')).toThrow(message);
    expect([readdirSync(directory), readFileSync(join(directory, 'node.json'), 'utf8')]).toEqual([['node.json'], text]);
  });

  it('is not created beside the state of replicas, which a new node would delete', () => {
    mkdirSync(join(directory, 'state', 'g1-1'), { recursive: true });
    expect(() => openIdentity(directory, 'n1')).toThrow('has the state of replicas but no node.json');
    expect(readdirSync(directory)).toEqual(['state']);
  });

  it('stores the minimum level', () => {
    saveIdentity(directory, { ...openIdentity(directory, 'n1'), minLevel: 2 });
    expect(JSON.parse(readFileSync(join(directory, 'node.json'), 'utf8'))).toMatchObject({ format: 3, min_level: 2 });
  });

  it.each([
    ['invalid JSON', '{"format":3,"min_level":1,'],
    ['an unknown format', '{"format":0,"id":"n1","incarnation":"00000000000000000000000000000000","cluster_id":null}'],
    ['no incarnation', '{"format":3,"min_level":1,"id":"n1","cluster_id":null}'],
    [
      'invalid peers',
      '{"format":3,"min_level":1,"id":"n1","incarnation":"00000000000000000000000000000000","cluster_id":null,"peers":{"n2":7}}',
    ],
    [
      'an unknown field',
      '{"format":3,"min_level":1,"id":"n1","incarnation":"00000000000000000000000000000000","cluster_id":null,"x":1}',
    ],
  ])('with %s is rejected and left unchanged', (_, text) => {
    const file = join(directory, 'node.json');
    writeFileSync(file, text);
    expect(() => openIdentity(directory, 'n1')).toThrow(`${file} is corrupt or has an unsupported format`);
    expect(readFileSync(file, 'utf8')).toBe(text);
  });

  it('of another node is rejected', () => {
    saveIdentity(directory, { ...openIdentity(directory, 'n1'), clusterId: 'c1' });
    expect(() => openIdentity(directory, 'n2')).toThrow(`${directory} belongs to node n1, not to n2`);
  });

  it('may change its id until a log exists', () => {
    openIdentity(directory, 'n1');
    expect(openIdentity(directory, 'n8').id).toBe('n8');
    mkdirSync(join(directory, 'log'));
    writeFileSync(join(directory, 'log', '0000000001.wal'), 'x');
    expect(() => openIdentity(directory, 'n1')).toThrow('belongs to node n8');
  });

  it('requires data_dir to be a directory', () => {
    const file = join(directory, 'file');
    writeFileSync(file, 'x');
    expect(() => openIdentity(file, 'n1')).toThrow(`cannot create data_dir ${file}`);
  });

  it('does not count a lock as a log', () => {
    expect(hasLog(join(directory, 'log'))).toBe(false);
    mkdirSync(join(directory, 'log', 'lock'), { recursive: true });
    expect(hasLog(join(directory, 'log'))).toBe(false);
    writeFileSync(join(directory, 'log', '0000000001.wal'), 'x');
    expect(hasLog(join(directory, 'log'))).toBe(true);
  });
});

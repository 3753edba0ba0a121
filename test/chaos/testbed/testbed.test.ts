/** Tests the limit on lost nodes, the host pool and the mutex. */
import { describe, expect, it } from 'vitest';
import { sleep } from '../sleep.js';
import { HostPool } from './host-pool.js';
import { Mutex } from './mutex.js';
import { canLose, type LossState } from './testbed.js';

const lossState = (
  members: readonly string[] | null,
  { lost = [], leaving = [] }: { lost?: readonly string[]; leaving?: readonly string[] } = {},
  replicas = 3,
): LossState => ({
  lost: new Set(lost),
  replicas,
  membership: members === null ? null : { members, leaving: new Set(leaving) },
});

describe('canLose', () => {
  it('allows a minority of replicas under fixed membership', () => {
    expect(canLose('n1', lossState(null))).toBe(true);
    expect(canLose('n2', lossState(null, { lost: ['n1'] }))).toBe(false);
    expect(canLose('n1', lossState(null, { lost: ['n1'] }))).toBe(true);
    expect(canLose('n2', lossState(null, { lost: ['n1'] }, 5))).toBe(true);
  });

  it('requires enough remaining nodes during replacement', () => {
    const four = ['n1', 'n2', 'n3', 'n4'];
    expect(canLose('n1', lossState(['n1', 'n2', 'n3']))).toBe(false);
    expect(canLose('n1', lossState(four))).toBe(true);
    expect(canLose('n1', lossState(four, { leaving: ['n2'] }))).toBe(false);
    // The leaving node already has a replacement.
    expect(canLose('n2', lossState(four, { leaving: ['n2'] }))).toBe(true);
    expect(canLose('n2', lossState([...four, 'n5'], { lost: ['n1'] }))).toBe(false);
  });

  it('rejects a node that has not joined', () => {
    expect(canLose('n5', lossState(['n1', 'n2', 'n3', 'n4']))).toBe(false);
  });
});

describe('HostPool', () => {
  const hosts = new HostPool([
    { http: 'h1:1', peer: 'h1:2', advertisedPeer: 'h1:3' },
    { http: 'h2:1', peer: 'h2:2' },
  ]);

  it('keeps addresses when nodes are replaced', () => {
    hosts.attach('n1', 0);
    expect([hosts.vacant, hosts.peers, hosts.hostOf('n1')]).toEqual([1, ['h1:3'], 0]);
    hosts.attach('n2', 1);
    expect([hosts.vacant, hosts.peers]).toEqual([null, ['h1:3', 'h2:2']]);
    hosts.detach('n1');
    expect([hosts.vacant, hosts.peers, hosts.hostOf('n1')]).toEqual([0, ['h2:2'], null]);
    hosts.attach('n3', 0);
    expect(hosts.hostOf('n3')).toBe(0);
    expect(hosts.endpoints).toEqual(['http://h1:1', 'http://h2:1']);
  });

  it('allows one node per host', () => {
    expect(() => hosts.attach('n4', 1)).toThrow('cannot attach n4: host is used by n2');
  });
});

describe('Mutex', () => {
  it('runs tasks in order, even after a failure', async () => {
    const mutex = new Mutex();
    const seen: string[] = [];
    const work = (name: string) => async (): Promise<string> => {
      seen.push(`${name} begins`);
      await sleep(5);
      seen.push(`${name} ends`);
      if (name === 'b') throw new Error('b fails');
      return name;
    };
    const [a, b, c] = [mutex.run(work('a')), mutex.run(work('b')), mutex.run(work('c'))];
    await expect(b).rejects.toThrow('b fails');
    expect([await a, await c]).toEqual(['a', 'c']);
    expect(seen).toEqual(['a begins', 'a ends', 'b begins', 'b ends', 'c begins', 'c ends']);
  });
});

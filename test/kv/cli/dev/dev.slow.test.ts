/** `quorate dev`: existing data, locking, port conflicts and crashes. */

import { once } from 'node:events';
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { dirname, join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { alive, Dev, data, freePorts, inNode, pidsOf, until, useDevDirectory } from './dev-fixture.ts';

useDevDirectory();

describe('dev', () => {
  test('reuses existing data and warns about ignored flags', async () => {
    const port = await freePorts(3);
    const first = await Dev.start({ port, nodes: 2, shards: 1 });
    const pair = 's1 has only two replicas: writes stop if either is down';
    expect(first.err).toContain(pair);
    await first.end();
    writeFileSync(inNode('n1', 'sentinel'), 'x');
    const second = await Dev.start({ nodes: 3, shards: 5 });
    expect(second.err).toContain('ignoring --nodes 3 (created with 2), --shards 5 (created with 1)');
    // The warning reflects the existing cluster, not the flags.
    expect(second.err).toContain(pair);
    expect(second.out).toContain(`http://127.0.0.1:${port}\n`.trim());
    expect(second.out).not.toContain('n3  http');
    expect(existsSync(inNode('n1', 'sentinel'))).toBe(true);
    await second.end();
    await Dev.start({ port, nodes: 2, fresh: true });
    expect(existsSync(inNode('n1', 'sentinel'))).toBe(false);
  });

  test('validates topology flags only for a new cluster, before deleting data', async () => {
    const port = await freePorts(5);
    const rejected = new Dev({ port, nodes: 1 });
    expect(await rejected.exited).toBe(2);
    expect(existsSync(data)).toBe(false);
    const first = await Dev.start({ port, nodes: 5, replicas: 5 });
    await first.end();
    writeFileSync(inNode('n1', 'sentinel'), 'x');
    const same = await Dev.start({ replicas: 5 });
    expect(same.err).not.toContain('ignoring');
    await same.end();
    // --nodes defaults to 3.
    const fresh = new Dev({ replicas: 5, fresh: true });
    expect(await fresh.exited).toBe(2);
    expect(fresh.err).toBe('quorate: --replicas: 5 exceeds the number of nodes (3)\n');
    expect(existsSync(inNode('n1', 'sentinel'))).toBe(true);
  });

  test('keeps peer ports when --port changes', async () => {
    const port = await freePorts(2);
    const first = await Dev.start({ port, nodes: 2 });
    await first.end();
    const other = await freePorts(2);
    const second = await Dev.start({ port: other });
    expect(second.out).toContain(`http://127.0.0.1:${other}`);
    const config = readFileSync(join(data, 'n1', 'node.yaml'), 'utf8');
    expect(config).toContain(`peer: 127.0.0.1:${port + 100}`);
    expect(config).toContain(`redis: 127.0.0.1:${other + 200}`);
    expect(config).toContain(`http: 127.0.0.1:${other}`);
  });

  test('gives each node a range of peer ports, which a cut of the workers keeps', async () => {
    const port = await freePorts(6);
    const configAfter = async (options: object): Promise<string> => {
      await (await Dev.start(options)).end();
      return readFileSync(join(data, 'n2', 'node.yaml'), 'utf8');
    };
    const first = await configAfter({ port, nodes: 2, workers: 3 });
    for (const line of ['workers: 3', `peer: 127.0.0.1:${port + 103}`, 'shards: 2']) expect(first).toContain(line);
    expect(await configAfter({})).toBe(first);
    expect(await configAfter({ workers: 1 })).toBe(first.replace('workers: 3', 'workers: 1'));
  });

  test('rejects a directory with unrelated files, even with --fresh', async () => {
    const port = await freePorts(2);
    mkdirSync(data);
    for (const name of ['thesis.txt', 'dev.pid']) writeFileSync(join(data, name), 'x');
    for (const fresh of [true, false]) {
      const dev = new Dev({ port, nodes: 2, fresh });
      expect(await dev.exited).toBe(1);
      expect(dev.err).toMatch(/^quorate: [^\n]+\n$/);
      expect(readdirSync(data).sort()).toEqual(['dev.pid', 'thesis.txt']);
    }
  });

  test('deletes only its own files with --fresh', async () => {
    const port = await freePorts(3);
    await (await Dev.start({ port })).end();
    const others = ['notes.txt', 'backup/a', 'n1/notes.txt', 'n4/node.yaml', 'n4/data/a', 'root.token'];
    others.push('certs/ca.key', 'certs/ca.crt', 'root.header');
    for (const path of [...others, 'n1/data/sentinel'].map((name) => join(data, name))) {
      mkdirSync(dirname(path), { recursive: true });
      writeFileSync(path, 'x');
    }
    await (await Dev.start({ port, nodes: 2, fresh: true })).end();
    expect(others.filter((name) => !existsSync(join(data, name)))).toEqual([]);
    expect([inNode('n1', 'sentinel'), join(data, 'n3')].filter(existsSync)).toEqual([]);

    // The marker no longer tells how many nodes there were.
    writeFileSync(join(data, 'quorate-dev.json'), '{');
    writeFileSync(inNode('n2', 'sentinel'), 'x');
    await (await Dev.start({ port, nodes: 2, fresh: true })).end();
    expect(existsSync(inNode('n2', 'sentinel'))).toBe(false);

    for (const [options, name] of [
      [{ nodes: 4, fresh: true }, 'n4/data'],
      [{ secure: true }, 'root.token'],
    ] as const) {
      const dev = new Dev({ port, ...options });
      expect(await dev.exited).toBe(1);
      expect(dev.err).toContain(`${join(data, name)} was not created by quorate dev`);
    }
    expect(others.filter((name) => readFileSync(join(data, name), 'utf8') !== 'x')).toEqual([]);
  });

  test('deletes nothing if it cannot start', async () => {
    const port = await freePorts(2);
    const holder = createServer().listen(port, '127.0.0.1');
    await once(holder, 'listening');
    onTestFinished(() => void holder.close());
    mkdirSync(data);
    expect([await new Dev({ port, nodes: 2 }).exited, existsSync(data)]).toEqual([1, true]);
    await (await Dev.start({ port: await freePorts(2), nodes: 2 })).end();
    expect([await new Dev({ port, nodes: 2, fresh: true }).exited, pidsOf('n1').length]).toEqual([1, 1]);
  });

  test('reports an HTTP, peer or Redis port in use', async () => {
    const port = await freePorts(3);
    for (const taken of [port + 1, port + 102, port + 202]) {
      const holder = createServer().listen(taken, '127.0.0.1');
      await once(holder, 'listening');
      const dev = new Dev({ port });
      expect(await dev.exited).toBe(1);
      expect(dev.err).toBe(`quorate: port ${taken} is already in use; free it or use a different --port\n`);
      await new Promise((resolve) => holder.close(resolve));
    }
    expect(existsSync(data)).toBe(false);
  });

  test('locks the data directory', async () => {
    const port = await freePorts(2);
    await Dev.start({ port, nodes: 2 });
    const second = new Dev({ port: port + 200, nodes: 2 });
    expect(await second.exited).toBe(1);
    expect(second.err).toMatch(
      /^quorate: .* is in use by quorate dev \(pid \d+\); stop it or use a different --data\n$/,
    );
  });

  test('restarts a crashed node unless --no-restart is given', async () => {
    const port = await freePorts(2);
    const dev = await Dev.start({ port, nodes: 2 });
    process.kill(pidsOf('n2')[0] ?? 0, 'SIGKILL');
    await until(() => pidsOf('n2').length === 2);
    expect(dev.err).toMatch(/^n2 exited \(SIGKILL\); restarting in 0\.5s; log: \S+node\.log$/m);
    expect(pidsOf('n1')).toHaveLength(1);
    await dev.end();

    const still = await Dev.start({ restart: false });
    process.kill(pidsOf('n2')[2] ?? 0, 'SIGKILL');
    await until(() => still.err.includes('n2 exited (SIGKILL); not restarting (--no-restart)'));
    expect(await still.end()).toBe(0);
    expect(pidsOf('n2')).toHaveLength(3);
  });

  test('exits with 1 and the last log line if a node cannot start', async () => {
    const port = await freePorts(2);
    const dev = await Dev.start({ port, nodes: 2 });
    await dev.end();
    writeFileSync(inNode('n1', 'crash'), '');
    const broken = new Dev({});
    expect(await broken.exited).toBe(1);
    expect(broken.err).toMatch(/quorate: n1 failed to start: the disk is made of cheese; see \S+n1\/node\.log\n$/);
    expect(pidsOf('n2').filter(alive)).toEqual([]);
  });

  test('kills a node that ignores SIGTERM', async () => {
    const port = await freePorts(2);
    const dev = await Dev.start({ port, nodes: 2 });
    writeFileSync(inNode('n1', 'ignore-sigterm'), '');
    const [pid] = pidsOf('n1');
    expect(await dev.end()).toBe(0);
    expect(alive(pid ?? 0)).toBe(false);
  });

  test('passes on QUORATE_* variables except per-node ones', async () => {
    const port = await freePorts(2);
    const env = { QUORATE_ID: 'x', QUORATE_LISTEN_HTTP: '127.0.0.1:1', QUORATE_LOG_LEVEL: 'debug' };
    // CI sets QUORATE_LEVELDB for all tests, so the test gives it a known value.
    await Dev.start({ port, nodes: 2 }, { ...env, QUORATE_LEVELDB: 'published' });
    const names = readFileSync(inNode('n1', 'environment'), 'utf8').trim().split('\n');
    expect(names).toEqual(['QUORATE_DEV_CHILD=1', 'QUORATE_LEVELDB=published', 'QUORATE_LOG_LEVEL=debug']);
  });

  test('replaces a stale lock whose PID was reused', async () => {
    const port = await freePorts(2);
    const first = await Dev.start({ port, nodes: 2 });
    await first.end();
    // A live PID with the wrong start time.
    writeFileSync(join(data, 'dev.pid'), `${process.pid} 1\n`);
    await Dev.start({});
  });
});

/** `quorate dev`: normal startup and shutdown. */
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { loadNodeConfig } from '../../../../src/kv/config/config.ts';
import { needsPosix } from '../../../support/platform.ts';
import { alive, Dev, data, freePorts, inNode, pidsOf, useDevDirectory } from './dev-fixture.ts';

useDevDirectory();

describe('dev', () => {
  test('starts the nodes, prints endpoints and stops on SIGTERM', async (context) => {
    needsPosix(context, 'signals');
    const port = await freePorts(3);
    const dev = await Dev.start({ port });
    for (let i = 0; i < 3; i++) expect(dev.out).toContain(`n${i + 1}  http://127.0.0.1:${port + i}`);
    expect(dev.err).not.toContain('two replicas');
    const curls = dev.out.split('\n').filter((line) => line.startsWith('curl '));
    expect(curls).toHaveLength(3);
    for (const line of curls) expect(line).toMatch(/^curl (-X PUT )?http:\/\/127\.0\.0\.1:\d+\/v1\//);
    expect(dev.out).toContain(`\nredis-cli -p ${port + 200}\n`);
    const pids = ['n1', 'n2', 'n3'].flatMap(pidsOf);
    expect(new Set(pids).size).toBe(3);
    const config = loadNodeConfig({ file: join(data, 'n2', 'node.yaml'), env: {}, flags: {} });
    const peers = { n1: `127.0.0.1:${port + 100}`, n2: `127.0.0.1:${port + 101}`, n3: `127.0.0.1:${port + 102}` };
    expect(config).toMatchObject({
      ok: true,
      config: {
        id: 'n2',
        dataDir: join(data, 'n2', 'data'),
        listen: { http: `127.0.0.1:${port + 1}`, peer: peers.n2, redis: `127.0.0.1:${port + 201}` },
        bootstrap: { nodes: peers, shards: 2, replicas: 3 },
      },
    });
    expect(await dev.end()).toBe(0);
    expect(pids.filter(alive)).toEqual([]);
    for (const node of ['n1', 'n2', 'n3']) expect(readFileSync(inNode(node, 'stopped'), 'utf8')).toBe('SIGTERM\n');
    expect(existsSync(join(data, 'dev.pid'))).toBe(false);
  });
});

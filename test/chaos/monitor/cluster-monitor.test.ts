/** The leaders that the monitor records for the timeline. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import { Journal } from '../journal.js';
import { ClusterMonitor } from './cluster-monitor.js';

it('records that there is no leader when no node responds', async () => {
  const led = { leader: 'n1', term: 1 };
  const view = { epoch: 1, controller: led, shards: [{ id: 's1', slots: '0', slot_count: 1, ...led }] };
  const server = createServer((_, response) => response.end(JSON.stringify(view))).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const journal = new Journal(Date.now, () => {});
  const monitor = new ClusterMonitor([`http://127.0.0.1:${(server.address() as AddressInfo).port}`], journal);
  onTestFinished(() => monitor.stop());
  await monitor.start();
  server.close().closeAllConnections();
  const leaders = () => journal.leaders.map(({ group, leader }) => `${group} ${leader}`);
  await expect.poll(leaders, { timeout: 10_000 }).toEqual(['controller n1', 's1 n1', 'controller null', 's1 null']);
});

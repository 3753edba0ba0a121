/** Tests that the memory used by a body does not depend on how the client chunks it. */

import { afterEach, expect, it } from 'vitest';
import { until } from '../../../../../src/kv/chaos/support/until.ts';
import { collectGarbage } from '../../../../support/collect-garbage.ts';
import { ApiFixture } from '../api-fixture.ts';

const BURST = 16_384;
const BURSTS = 16;

let api: ApiFixture;
afterEach(() => api.stop());

it('bounds the memory of a body sent in one-byte chunks', async () => {
  api = await new ApiFixture().start();
  const socket = await api.socket();
  const pieces = Buffer.from('1\r\nx\r\n'.repeat(BURST));
  collectGarbage();
  const before = process.memoryUsage().heapUsed;
  let receivedBytes = 0;
  api.api.server.on('request', (req) => req.on('data', (chunk) => (receivedBytes += chunk.length)));
  socket.write('PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n');
  for (let i = 1; i <= BURSTS; i++) {
    socket.write(pieces);
    await until('all pieces to be counted', 10_000, async () => receivedBytes === i * BURST);
  }
  collectGarbage();
  // Keeping every chunk separately would take about 48 MiB.
  expect(process.memoryUsage().heapUsed - before).toBeLessThan(8 * 1_048_576);
  socket.write('3\r\nend\r\n0\r\n\r\n');
  await socket.until((text) => text.includes('201 Created'));
  expect((await api.call('GET', '/v1/kv/a')).text).toBe(`${'x'.repeat(BURSTS * BURST)}end`);
  socket.socket.destroy();
});

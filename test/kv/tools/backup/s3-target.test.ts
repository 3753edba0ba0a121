/** The retries and errors of the S3 target, against a scripted server. */
import { once } from 'node:events';
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import { S3Target } from '../../../../src/kv/tools/backup/archive/s3-target.js';
import { MAX_FILE_BYTES } from '../../../../src/kv/tools/backup/archive/target.js';

async function scriptedTarget(script: ((response: ServerResponse) => void)[]): Promise<S3Target> {
  const server = createServer((_, response) => script.shift()!(response)).listen(0, '127.0.0.1');
  onTestFinished(() => server.close().closeAllConnections());
  await once(server, 'listening');
  const AWS_ENDPOINT_URL = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return new S3Target('s3://bucket/path', { AWS_ENDPOINT_URL, AWS_REGION: 'us-east-1' });
}

it('retries throttling and a broken download, but not a rejection', { tags: 'slow' }, async () => {
  const target = await scriptedTarget([
    (response) => response.writeHead(503).end(),
    (response) => response.writeHead(200, { 'content-length': 4 }).write('da', () => response.destroy()),
    (response) => response.end('data'),
    (response) => response.writeHead(403).end('<Error><Code>AccessDenied</Code><Message>Denied</Message></Error>'),
  ]);

  expect(String(await target.get('file'))).toBe('data');
  await expect(target.get('file')).rejects.toThrow('cannot read s3://bucket/path/file: Denied');
});

it('reports an endpoint that is not S3', async () => {
  const target = await scriptedTarget([(response) => response.writeHead(404).end('<html>Not found</html>')]);
  await expect(target.get('file')).rejects.toThrow('the response is not from S3; check AWS_ENDPOINT_URL');
});

it('stops reading an oversized object, and does not retry', { tags: 'slow' }, async () => {
  const target = await scriptedTarget([(response) => response.write(Buffer.alloc(MAX_FILE_BYTES + 1))]);
  await expect(target.get('file')).rejects.toThrow('larger than');
});

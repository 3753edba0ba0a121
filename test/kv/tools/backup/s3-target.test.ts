/** The retries and errors of the S3 target, against a scripted server. */
import type { ServerResponse } from 'node:http';
import { expect, it } from 'vitest';
import { S3Target } from '../../../../src/kv/tools/backup/archive/s3-target.ts';
import { MAX_FILE_BYTES } from '../../../../src/kv/tools/backup/archive/target.ts';
import { awsStandIn, sendError } from './aws-stand-in.ts';

async function scriptedTarget(script: ((response: ServerResponse) => void)[]): Promise<S3Target> {
  await awsStandIn((_, response) => script.shift()!(response));
  return new S3Target('s3://bucket/path', process.env);
}

it('retries throttling and a broken download, but not a rejection', { tags: 'slow' }, async () => {
  const target = await scriptedTarget([
    (response) => response.writeHead(503).end(),
    (response) => response.writeHead(200, { 'content-length': 4 }).write('da', () => response.destroy()),
    (response) => response.end('data'),
    (response) => sendError(response, 400, 'InvalidRequest'),
  ]);

  expect(String(await target.get('file'))).toBe('data');
  await expect(target.get('file')).rejects.toThrow('cannot read s3://bucket/path/file: InvalidRequest happened');
});

it('reports an endpoint that is not S3', async () => {
  const target = await scriptedTarget([(response) => response.writeHead(404).end('<html>Not found</html>')]);
  await expect(target.get('file')).rejects.toThrow('the response is not from S3; check AWS_ENDPOINT_URL');
});

it('stops reading an oversized object, and does not retry', { tags: 'slow' }, async () => {
  const target = await scriptedTarget([(response) => response.write(Buffer.alloc(MAX_FILE_BYTES + 1))]);
  await expect(target.get('file')).rejects.toThrow('larger than');
});

it.each([
  [400, 'RequestTimeout'],
  [400, 'IncompleteBody'],
  [409, 'OperationAborted'],
])('retries an upload after %i %s', async (status, code) => {
  const script = [
    (response: ServerResponse) => sendError(response, status, code),
    (response: ServerResponse) => response.end(),
  ];
  await (await scriptedTarget(script)).put('file', Buffer.from('data'));
  expect(script).toEqual([]);
});

it('accepts 404 for the deletion of a missing object, but not for a missing bucket', async () => {
  const target = await scriptedTarget([
    (response) => sendError(response, 404, 'NoSuchKey'),
    (response) => response.writeHead(404).end(),
    (response) => sendError(response, 404, 'NoSuchBucket'),
  ]);
  await target.remove('file');
  await target.remove('file');
  await expect(target.remove('file')).rejects.toThrow('NoSuchBucket');
});

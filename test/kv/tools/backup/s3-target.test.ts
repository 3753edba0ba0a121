/** The retries and errors of the S3 target, against a scripted server. */
import { createHash } from 'node:crypto';
import type { IncomingHttpHeaders, ServerResponse } from 'node:http';
import { expect, it, vi } from 'vitest';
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

it.each(['<html>Not found</html>', '404 page not found', ''])('reports that %j is not from S3', async (page) => {
  const target = await scriptedTarget([(response) => response.writeHead(404).end(page)]);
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

it('retries a request that gets no response, and a download that stalls', { tags: 'slow' }, async () => {
  const data = (response: ServerResponse) => response.end('data');
  const stall = (response: ServerResponse) => response.writeHead(200, { 'content-length': 4 }).write('da');
  const target = await scriptedTarget([() => {}, stall, data, data]);
  expect((await Promise.all([target.get('a'), target.get('b')])).map(String)).toEqual(['data', 'data']);
});

it('uploads with Content-MD5, and without the headers that compatible stores reject', async () => {
  const requests: IncomingHttpHeaders[] = [];
  await awsStandIn((request, response) => {
    requests.push(request.headers);
    request.resume().on('end', () => response.end());
  });
  vi.stubEnv('AWS_ACCESS_KEY_ID', 'a').stubEnv('AWS_SECRET_ACCESS_KEY', 's');
  const [target, bytes] = [new S3Target('s3://bucket', process.env), Buffer.alloc(4 << 20)];
  await target.put('file', bytes);
  await target.get('file');
  expect(requests[0]!['content-md5']).toBe(createHash('md5').update(bytes).digest('base64'));
  expect(requests.flatMap(Object.keys).filter((name) => /checksum|trailer|expect|-encoding/.test(name))).toEqual([]);
});

const page = (fields: string) => (response: ServerResponse) =>
  response.end(`<ListBucketResult>${fields}</ListBucketResult>`);
const object = (key: string): string =>
  `<Contents><Key>${key}</Key><Size>3</Size><LastModified>1970-01-01T00:00:01Z</LastModified></Contents>`;

it("retries a list after a broken response, and after a proxy's error page", async () => {
  const target = await scriptedTarget([
    (response) => response.writeHead(200, { 'content-length': 99 }).write('<ListBucket', () => response.destroy()),
    (response) => response.writeHead(502).end('<html><hr>Bad Gateway</html>'),
    page(`<IsTruncated>false</IsTruncated>${object('path/a')}`),
  ]);
  expect((await target.list('')).files).toHaveLength(1);
});

it('lists every page of a folder', async () => {
  const target = await scriptedTarget([
    page(`<IsTruncated>true</IsTruncated><NextContinuationToken>t</NextContinuationToken>${object('path/')}`),
    page(`<IsTruncated>false</IsTruncated>${object('path/a&amp;b ')}
      <CommonPrefixes><Prefix>path/007/</Prefix></CommonPrefixes>`),
  ]);
  expect(await target.list('')).toEqual({ folders: ['007'], files: [{ name: 'a&b ', bytes: 3, modifiedMs: 1_000 }] });
});

it.each([
  ['a web page', (response: ServerResponse) => response.end('<html><body>Welcome</body></html>')],
  ['a page that cannot be continued', page(`<IsTruncated>true</IsTruncated>${object('path/a')}`)],
])('does not take %s for the whole list', async (_, respond) => {
  await expect((await scriptedTarget([respond])).list('')).rejects.toThrow('the response is not from S3');
});

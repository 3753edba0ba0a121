/** Stores a backup in S3 or compatible storage, configured by the standard `AWS_*` variables. */
import http from 'node:http';
import https from 'node:https';
import { setTimeout as sleep } from 'node:timers/promises';
import { type BucketItem, Client, type ClientOptions, S3Error } from 'minio';
import { BackupError, type Folder, MAX_FILE_BYTES, type Storage, StorageError } from './target.js';

const IDLE_TIMEOUT_MS = 30_000;
const RETRY_DELAYS_MS = [100, 400, 1_600, 3_200];

export class S3Target implements Storage {
  readonly location: string;
  readonly #client: Client;
  readonly #bucket: string;
  readonly #prefix: string;

  constructor(url: string, env: NodeJS.ProcessEnv) {
    const [bucket = '', ...path] = url.slice('s3://'.length).split('/');
    if (!/^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$/.test(bucket)) throw new BackupError(`${url} has no valid bucket name`);
    this.location = url;
    this.#bucket = bucket;
    this.#prefix = path.map((segment) => segment && `${segment}/`).join('');
    // The library does not retry a broken connection or download, so `#request` does all the retrying.
    this.#client = new Client({ ...endpointOf(env), ...credentialsOf(env), retryOptions: { disableRetry: true } });
  }

  async put(name: string, bytes: Buffer): Promise<void> {
    await this.#request('write', name, (key) => this.#client.putObject(this.#bucket, key, bytes));
  }

  get(name: string): Promise<Buffer | null> {
    return this.#request('read', name, async (key) => {
      try {
        return await download(await this.#client.getObject(this.#bucket, key));
      } catch (error) {
        if (error instanceof S3Error && error.code === 'NoSuchKey') return null;
        throw error;
      }
    });
  }

  list(path: string): Promise<Folder> {
    return this.#request('list', path, async (prefix) => {
      const folders: string[] = [];
      const files: Folder['files'][number][] = [];
      for await (const item of this.#client.listObjectsV2(this.#bucket, prefix) as AsyncIterable<BucketItem>) {
        const name = (item.name ?? item.prefix).slice(prefix.length).replace(/\/$/, '');
        // Some tools store an empty object under the name of a folder.
        if (name === '') continue;
        if (item.name === undefined) folders.push(name);
        else files.push({ name, bytes: item.size, modifiedMs: item.lastModified.getTime() });
      }
      return { folders, files };
    });
  }

  remove(name: string): Promise<void> {
    return this.#request('delete', name, (key) => this.#client.removeObject(this.#bucket, key));
  }

  /** Retries network errors, throttling and 5xx responses. An `S3Error` is a definite rejection. */
  async #request<T>(verb: string, name: string, send: (key: string) => Promise<T>): Promise<T> {
    const key = this.#prefix + name;
    for (let attempt = 0; ; attempt++) {
      try {
        return await send(key);
      } catch (error) {
        const { message, code } = error as NodeJS.ErrnoException;
        if (error instanceof S3Error || error instanceof BackupError || attempt === RETRY_DELAYS_MS.length) {
          const reason = message || code || 'the response is not from S3; check AWS_ENDPOINT_URL';
          throw new StorageError(`cannot ${verb} s3://${this.#bucket}/${key}: ${reason}`);
        }
        await sleep(RETRY_DELAYS_MS[attempt]);
      }
    }
  }
}

async function download(body: AsyncIterable<Buffer>): Promise<Buffer> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of body) {
    bytes += chunk.length;
    if (bytes > MAX_FILE_BYTES) throw new BackupError(`it is larger than ${MAX_FILE_BYTES} bytes`);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}

function endpointOf(env: NodeJS.ProcessEnv): ClientOptions {
  const text = env['AWS_ENDPOINT_URL_S3'] || env['AWS_ENDPOINT_URL'] || 'https://s3.amazonaws.com';
  if (!/^https?:\/\/[^/@]+\/?$/.test(text) || !URL.canParse(text)) {
    throw new BackupError('AWS_ENDPOINT_URL must have the form http[s]://host[:port]');
  }
  const { protocol, hostname, port } = new URL(text);
  const useSSL = protocol === 'https:';
  return {
    endPoint: hostname,
    port: Number(port),
    useSSL,
    // Without a region, the library looks up the bucket's.
    region: env['AWS_REGION'] || env['AWS_DEFAULT_REGION'] || '',
    transport: { request: withIdleTimeout(useSSL ? https.request : http.request) },
  };
}

function withIdleTimeout(send: typeof http.request): typeof http.request {
  return ((options: http.RequestOptions, onResponse: (response: http.IncomingMessage) => void) => {
    const request = send({ ...options, timeout: IDLE_TIMEOUT_MS }, onResponse);
    return request.on('timeout', () => request.destroy(new Error(`no response for ${IDLE_TIMEOUT_MS} ms`)));
  }) as typeof http.request;
}

/** Without credentials, requests are anonymous. */
function credentialsOf(env: NodeJS.ProcessEnv): Partial<ClientOptions> {
  const { AWS_ACCESS_KEY_ID: accessKey = '', AWS_SECRET_ACCESS_KEY: secretKey = '' } = env;
  if ((accessKey === '') !== (secretKey === '')) {
    throw new BackupError('set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY');
  }
  return { accessKey, secretKey, sessionToken: env['AWS_SESSION_TOKEN'] ?? '' };
}

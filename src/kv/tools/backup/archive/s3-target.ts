/** Stores a backup in S3 or compatible storage, configured by the standard `AWS_*` variables. */
import http from 'node:http';
import https from 'node:https';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { type BucketItem, Client, type ClientOptions, S3Error } from 'minio';
import { AwsCredentials, type Credentials } from './aws-credentials.ts';
import { BackupError, CredentialsError, type Folder, MAX_FILE_BYTES, type Storage, StorageError } from './target.ts';

const IDLE_TIMEOUT_MS = 30_000;
const RETRY_DELAYS_MS = [100, 400, 1_600, 3_200];
/** Errors that are worth a retry whatever their status is. S3 sends `RequestTimeout` with 400. */
const TRANSIENT_CODES = [
  'RequestTimeout',
  'RequestTimeoutException',
  'IncompleteBody',
  'OperationAborted',
  'ConditionalRequestConflict',
  'PriorRequestNotComplete',
  'SlowDown',
  'Throttling',
  'ThrottlingException',
  'RequestThrottled',
  'RequestLimitExceeded',
  'InternalError',
  'ServiceUnavailable',
];
/** Errors that other credentials may not get, from S3, Google Cloud Storage and MinIO. */
const CREDENTIALS_CODES = [
  'AccessDenied',
  'AuthenticationRequired',
  'ExpiredToken',
  'InvalidAccessKeyId',
  'InvalidSecurity',
  'InvalidToken',
  'InvalidTokenId',
  'SignatureDoesNotMatch',
  'TokenRefreshRequired',
];

export class S3Target implements Storage {
  readonly location: string;
  readonly #endpoint: ClientOptions;
  readonly #credentials: AwsCredentials;
  readonly #bucket: string;
  readonly #prefix: string;
  #current: { readonly keys: Credentials['keys']; readonly client: Client } | null = null;

  constructor(url: string, env: NodeJS.ProcessEnv) {
    const [bucket = '', ...path] = url.slice('s3://'.length).split('/');
    if (!/^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$/.test(bucket)) throw new BackupError(`${url} has no valid bucket name`);
    this.location = url;
    this.#bucket = bucket;
    this.#prefix = path.map((segment) => segment && `${segment}/`).join('');
    this.#endpoint = endpointOf(env);
    this.#credentials = new AwsCredentials(env);
  }

  async put(name: string, bytes: Buffer): Promise<void> {
    await this.#request('write', name, (client, key) => client.putObject(this.#bucket, key, bytes));
  }

  get(name: string): Promise<Buffer | null> {
    return this.#request('read', name, (client, key) =>
      client.getObject(this.#bucket, key).then(download, nullIfMissing),
    );
  }

  list(path: string): Promise<Folder> {
    return this.#request('list', path, async (client, prefix) => {
      const folders: string[] = [];
      const files: Folder['files'][number][] = [];
      for await (const item of client.listObjectsV2(this.#bucket, prefix) as AsyncIterable<BucketItem>) {
        const name = (item.name ?? item.prefix).slice(prefix.length).replace(/\/$/, '');
        // Some tools store an empty object under the name of a folder.
        if (name === '') continue;
        if (item.name === undefined) folders.push(name);
        else files.push({ name, bytes: item.size, modifiedMs: item.lastModified.getTime() });
      }
      return { folders, files };
    });
  }

  /** S3 confirms the deletion of an object that does not exist, but Google Cloud Storage responds with 404. */
  async remove(name: string): Promise<void> {
    await this.#request('delete', name, (client, key) =>
      // The library gives the code `NotFound` to a 404 without a body.
      client.removeObject(this.#bucket, key).catch((error) => error.code === 'NotFound' || nullIfMissing(error)),
    );
  }

  /** Retries network errors, throttling and timeouts. Rejected credentials are replaced, and then tried once more. */
  async #request<T>(verb: string, name: string, send: (client: Client, key: string) => Promise<T>): Promise<T> {
    const key = this.#prefix + name;
    let isRenewed = false;
    for (let attempt = 0; ; attempt++) {
      const credentials = await this.#credentials.get();
      try {
        return await send(this.#clientFor(credentials), key);
      } catch (error) {
        const { message, code = '' } = error as NodeJS.ErrnoException;
        const reason = message || code || 'the response is not from S3; check AWS_ENDPOINT_URL';
        const failure = `cannot ${verb} s3://${this.#bucket}/${key}: ${reason}`;
        if (error instanceof S3Error && CREDENTIALS_CODES.includes(code)) {
          this.#credentials.forget();
          if (isRenewed) throw new CredentialsError(`${failure} (${code}, with ${credentials.origin})`);
          isRenewed = true;
          continue;
        }
        // The library throws a plain error for a response with the status 408, 429, 500, 502, 503 or 504.
        const isFinal = error instanceof S3Error ? !TRANSIENT_CODES.includes(code) : error instanceof BackupError;
        if (isFinal || attempt >= RETRY_DELAYS_MS.length) throw new StorageError(failure);
        await sleep(RETRY_DELAYS_MS[attempt]);
      }
    }
  }

  /** A client caches the bucket's region, so it is kept for as long as the keys are the same. */
  #clientFor({ keys }: Credentials): Client {
    if (this.#current === null || !isDeepStrictEqual(this.#current.keys, keys)) {
      const { accessKeyId: accessKey = '', secretAccessKey: secretKey = '', sessionToken = '' } = keys ?? {};
      // The library does not retry a broken connection or download, so `#request` does all the retrying.
      const options = { ...this.#endpoint, accessKey, secretKey, sessionToken, retryOptions: { disableRetry: true } };
      this.#current = { keys, client: new Client(options) };
    }
    return this.#current.client;
  }
}

/** Returns null for the error about an object that does not exist, and throws any other. */
function nullIfMissing(error: unknown): null {
  if (error instanceof S3Error && error.code === 'NoSuchKey') return null;
  throw error;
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

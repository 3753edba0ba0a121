/** Stores a backup in S3 or compatible storage, configured by the standard `AWS_*` variables and files. */
import { hash } from 'node:crypto';
import http from 'node:http';
import https from 'node:https';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { paginateListObjectsV2, S3, type S3ServiceException } from '@aws-sdk/client-s3';
import { awsCredentials, type Keys } from './aws-credentials.ts';
import { endpointOf, regionOf } from './aws-profile.ts';
import { BackupError, CredentialsError, type Folder, MAX_FILE_BYTES, type Storage, StorageError } from './target.ts';

const TIMEOUTS = { connectionTimeout: 30_000, socketTimeout: 30_000 };
const RETRY_DELAYS_MS = [100, 400, 1_600, 3_200];
/** Errors that are worth a retry whatever their status is. S3 sends `RequestTimeout` with 400. */
const TRANSIENT_CODES = `RequestTimeout RequestTimeoutException RequestTimeTooSkewed IncompleteBody OperationAborted
  ConditionalRequestConflict PriorRequestNotComplete SlowDown Throttling ThrottlingException RequestThrottled
  RequestLimitExceeded`.split(/\s+/);
/** Errors that other credentials may not get, from S3, Google Cloud Storage and MinIO. */
const CREDENTIALS_CODES = `AccessDenied AuthenticationRequired ExpiredToken InvalidAccessKeyId InvalidSecurity
  InvalidToken InvalidTokenId SignatureDoesNotMatch TokenRefreshRequired`.split(/\s+/);
const NOT_S3 = 'the response is not from S3; check AWS_ENDPOINT_URL';

/** `Code` and `Region` are elements of the response's body. `code` is set for an error of the network. */
type Failure = S3ServiceException & { readonly Code?: string; readonly Region?: string; readonly code?: string };
type Options = { readonly endpoint: string | null; readonly region: string; readonly keys: Keys | null };

export class S3Target implements Storage {
  readonly location: string;
  readonly #env: NodeJS.ProcessEnv;
  readonly #credentials: ReturnType<typeof awsCredentials>;
  readonly #bucket: string;
  readonly #prefix: string;
  /** Chosen once, so that a rewritten profile cannot send the rest of a backup elsewhere. */
  #place: Omit<Options, 'keys'> | null = null;
  #current: { readonly options: Options; readonly client: S3 } | null = null;

  constructor(url: string, env: NodeJS.ProcessEnv) {
    const [bucket = '', ...path] = url.slice('s3://'.length).split('/');
    if (!/^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$/.test(bucket)) throw new BackupError(`${url} has no valid bucket name`);
    if (!env['AWS_ACCESS_KEY_ID'] !== !env['AWS_SECRET_ACCESS_KEY'])
      throw new BackupError('set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY');
    endpointOf(env, {}); // Throws for an invalid variable.
    this.location = url;
    this.#env = env;
    this.#bucket = bucket;
    this.#prefix = path.map((segment) => segment && `${segment}/`).join('');
    this.#credentials = awsCredentials(env);
  }

  async put(name: string, Body: Buffer): Promise<void> {
    // A bucket with Object Lock requires a checksum, and MD5 is the one that all stores accept.
    const upload = { Bucket: this.#bucket, Body, ContentMD5: hash('md5', Body, 'base64') };
    await this.#request('write', name, (client, Key) => client.putObject({ ...upload, Key }));
  }

  get(name: string): Promise<Buffer | null> {
    return this.#request('read', name, (client, Key) =>
      client
        .getObject({ Bucket: this.#bucket, Key })
        .then(({ Body }) => download(Body as http.IncomingMessage), nullIfMissing),
    );
  }

  list(path: string): Promise<Folder> {
    return this.#request('list', path, async (client, Prefix) => {
      const folders: string[] = [];
      const files: Folder['files'][number][] = [];
      for await (const page of paginateListObjectsV2({ client }, { Bucket: this.#bucket, Prefix, Delimiter: '/' })) {
        // The SDK takes any XML for a list, and stops at a page without a token even if more keys follow.
        if ((page.IsTruncated ?? !page.Name) && !page.NextContinuationToken) throw new BackupError(NOT_S3);
        for (const folder of page.CommonPrefixes ?? []) folders.push(folder.Prefix!.slice(Prefix.length, -1));
        for (const { Key, Size, LastModified } of page.Contents ?? [])
          files.push({ name: Key!.slice(Prefix.length), bytes: Size!, modifiedMs: LastModified!.getTime() });
      }
      // Some tools store an empty object under the name of a folder.
      return { folders: folders.filter(Boolean), files: files.filter(({ name }) => name !== '') };
    });
  }

  /** S3 confirms the deletion of an object that does not exist, but Google Cloud Storage responds with 404. */
  async remove(name: string): Promise<void> {
    await this.#request('delete', name, (client, Key) =>
      // The SDK gives the name `NotFound` to a 404 without a body.
      client.deleteObject({ Bucket: this.#bucket, Key }).catch((e) => e.name === 'NotFound' || nullIfMissing(e)),
    );
  }

  /**
   * Retries network errors, throttling and timeouts, and changes to the bucket's region. Rejected credentials are
   * replaced, and then tried once more. The SDK would neither retry a broken download nor remember the region.
   */
  async #request<T>(verb: string, name: string, send: (client: S3, key: string) => Promise<T>): Promise<T> {
    const key = this.#prefix + name;
    let [credentials, isRenewed] = [await this.#credentials(false), false];
    const { profile } = credentials;
    this.#place ??= { endpoint: endpointOf(this.#env, profile), region: regionOf(this.#env, profile) };
    for (let attempt = 0; ; attempt++) {
      const options: Options = { ...this.#place, keys: credentials.keys };
      if (!isDeepStrictEqual(this.#current?.options, options)) this.#current = { options, client: clientFor(options) };
      try {
        return await send(this.#current!.client, key);
      } catch (error) {
        const { code, status, reason, region = options.region, isTransient } = explain(error as Failure);
        const failure = `cannot ${verb} s3://${this.#bucket}/${key}: ${reason}`;
        const mayRetry = attempt < RETRY_DELAYS_MS.length;
        if (mayRetry && region !== options.region) this.#place = { endpoint: options.endpoint, region };
        else if (CREDENTIALS_CODES.includes(code)) {
          if (isRenewed) throw new CredentialsError(`${failure} (${code}, with ${credentials.origin})`);
          [credentials, isRenewed] = [await this.#credentials(true), true];
        } else if (mayRetry && isTransient) await sleep(RETRY_DELAYS_MS[attempt]);
        else throw new StorageError(status >= 300 && status <= 400 ? `${failure} (region ${region})` : failure);
      }
    }
  }
}

function clientFor({ endpoint, region, keys }: Options): S3 {
  return new S3({
    region,
    ...(endpoint ? { endpoint, forcePathStyle: true } : { ignoreConfiguredEndpointUrls: true }),
    // An anonymous request has no signature, but the SDK still requires keys.
    credentials: { accessKeyId: '', secretAccessKey: '', ...keys },
    ...(keys === null && { signer: { sign: async (request) => request } }),
    maxAttempts: 1,
    // Some compatible stores reject the SDK's default checksums.
    requestChecksumCalculation: 'WHEN_REQUIRED',
    responseChecksumValidation: 'WHEN_REQUIRED',
    expectContinueHeader: false,
    // The global agents follow Node.js's proxy settings, and keep the connections when the client is replaced.
    requestHandler: { ...TIMEOUTS, httpAgent: http.globalAgent, httpsAgent: https.globalAgent },
  });
}

function explain(error: Failure) {
  const { message, Code: code = '', $response: response } = error;
  const status = response?.statusCode ?? 0;
  const isBusy = status === 408 || status === 429 || (status >= 500 && status !== 501);
  // A failure without a status, or after a successful one, is a broken connection.
  const isTransient = status < 300 ? !(error instanceof BackupError) : isBusy || TRANSIENT_CODES.includes(code);
  const reason = code || !response || error.code ? message || error.code : isBusy ? `status ${status}` : NOT_S3;
  return { code, status, reason, isTransient, region: response?.headers['x-amz-bucket-region'] || error.Region };
}

/** Returns null for the error about an object that does not exist, and throws any other. */
function nullIfMissing(error: Error): null {
  if (error.name === 'NoSuchKey') return null;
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

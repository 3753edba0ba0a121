/** The connection to the source of an import. It never reconnects, because a scan cannot continue on a restarted server. */
import { isIP } from 'node:net';
import { Redis, ReplyError } from 'ioredis';

export interface RedisSource {
  readonly host: string;
  readonly port: number;
  /** PEM texts. Null for a connection without TLS. */
  readonly tls: Readonly<Record<'ca' | 'cert' | 'key', string | undefined>> | null;
  readonly user: string;
  readonly password: Buffer | null;
  /** Null for all databases. */
  readonly database: number | null;
  /** The user knows that the source has only a share of the keys. */
  readonly isClusterNode?: boolean;
  /** How long the source may take to accept the connection, and be silent while a reply is due. */
  readonly timeoutMs: number;
}

export type RedisCommand = readonly [name: string, ...args: (string | number | Buffer)[]];
export type RedisReply = Buffer | number | null | Error | RedisReply[];

/** Commands run in the order of the calls, and calls need not wait for each other. */
export class RedisConnection {
  readonly #redis: Redis;
  readonly #address: string;
  /** The library rejects commands without saying why the connection closed. */
  #failure: Error | undefined;

  private constructor({ host, port, tls, timeoutMs }: RedisSource) {
    this.#address = `${isIP(host) === 6 ? `[${host}]` : host}:${port}`;
    this.#redis = new Redis({
      host,
      port,
      tls: tls === null ? undefined : { ...tls, ...(isIP(host) === 0 && { servername: host }) },
      connectTimeout: timeoutMs,
      socketTimeout: timeoutMs,
      disconnectTimeout: 0,
      lazyConnect: true,
      retryStrategy: null,
      // No handshake, which an old server or a restricted user could fail.
      protocol: 2,
      enableReadyCheck: false,
      disableClientInfo: true,
    });
    this.#redis.on('error', (error) => {
      this.#failure ??= error;
    });
  }

  /** Connects and logs in. No error contains the user or the password. */
  static async open(source: RedisSource): Promise<RedisConnection> {
    const connection = new RedisConnection(source);
    try {
      await connection.#redis.connect().catch((error) => connection.#fail('cannot connect to', error));
      await connection.#logIn(source);
      return connection;
    } catch (error) {
      connection.close();
      throw error;
    }
  }

  /** Returns an error reply as an `Error`. Throws if the connection fails. */
  async attempt([name, ...args]: RedisCommand): Promise<RedisReply> {
    // Sends all commands of this tick in one write.
    const { stream } = this.#redis;
    if (stream.writableCorked === 0) {
      stream.cork();
      process.nextTick(() => stream.uncork());
    }
    try {
      return (await this.#redis.callBuffer(name, args)) as RedisReply;
    } catch (error) {
      return error instanceof ReplyError ? (error as Error) : this.#fail('lost the connection to', error as Error);
    }
  }

  /** Also throws for an error reply. */
  async call<T extends RedisReply>(command: RedisCommand): Promise<T> {
    return accepted<T>(command, await this.attempt(command));
  }

  /** Runs commands at one instant. The reply to each may be an `Error`. */
  async atomically(commands: readonly RedisCommand[]): Promise<RedisReply[]> {
    const block: RedisCommand[] = [['MULTI'], ...commands, ['EXEC']];
    return (await Promise.all(block.map((command) => this.call(command)))).at(-1) as RedisReply[];
  }

  close(): void {
    this.#redis.disconnect();
  }

  async #logIn({ user, password }: RedisSource): Promise<void> {
    if (password === null) return;
    // Redis 5 has no users.
    const reply = await this.attempt(user === '' || user === 'default' ? ['AUTH', password] : ['AUTH', user, password]);
    if (!(reply instanceof Error)) return;
    // Some replies quote the arguments.
    const reason = /no password|without any password/.test(reply.message) ? ', because it requires none' : '';
    throw new Error(`the source at ${this.#address} rejected the user or the password${reason}`);
  }

  #fail(what: string, error: Error): never {
    const { message, code } = (this.#failure ?? error) as NodeJS.ErrnoException;
    const reason = message.startsWith('Unknown RESP type') ? 'it does not speak the Redis protocol' : message;
    throw new Error(`${what} the source at ${this.#address}: ${reason.replace(/\.$/, '') || code}`);
  }
}

/** Returns the reply, or throws if it is an error. */
export function accepted<T extends RedisReply>([name]: RedisCommand, reply: RedisReply | undefined): T {
  if (!(reply instanceof Error)) return reply as T;
  if (reply.message.startsWith('NOAUTH')) {
    throw new Error('the source requires a password; put it in the URL or in QUORATE_FROM_PASSWORD');
  }
  throw new Error(`the source rejected ${name}: ${reply.message}`);
}

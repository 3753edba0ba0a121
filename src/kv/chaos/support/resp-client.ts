/** A minimal client for the Redis protocol, which keeps the type of each reply. Strings have one byte per character. */
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { connect as connectTls } from 'node:tls';

/** Every type without a counterpart here is an object under its type byte, such as `{ "+": "OK" }`. */
export type Resp = string | number | bigint | null | Resp[] | { readonly [type: string]: string | Resp[] };

export const encodeCommand = (args: readonly (string | number)[]): string =>
  `*${args.length}\r\n${args.map((arg) => `$${String(arg).length}\r\n${arg}\r\n`).join('')}`;

/** Returns the reply at `start` and where it ends, or null if it is incomplete. */
export function parseReply(input: string, start = 0): [Resp, number] | null {
  const lineEnd = input.indexOf('\r\n', start);
  if (lineEnd < 0) return null;
  const [type, text] = [input[start]!, input.slice(start + 1, lineEnd)];
  let end = lineEnd + 2;
  if (type === ':') return [Number.isSafeInteger(Number(text)) ? Number(text) : BigInt(text), end];
  if (type === '_' || (type === '$' && text === '-1')) return [null, end];
  if (!'$=*%~>'.includes(type) || text === '-1') return [{ [type]: text }, end];
  if (type === '$' || type === '=') {
    if (input.length < end + Number(text) + 2) return null;
    const value = input.slice(end, end + Number(text));
    return [type === '$' ? value : { [type]: value }, end + value.length + 2];
  }
  const elements: Resp[] = [];
  while (elements.length < Number(text) * (type === '%' ? 2 : 1)) {
    const element = parseReply(input, end);
    if (element === null) return null;
    elements.push(element[0]);
    end = element[1];
  }
  return [type === '*' ? elements : { [type]: elements }, end];
}

export const OK: Resp = { '+': 'OK' };

export class RespClient {
  readonly socket: Socket;
  readonly closed: Promise<void>;
  readonly #replies: Resp[] = [];
  readonly #readers: { resolve: (reply: Resp) => void; reject: (error: Error) => void }[] = [];

  constructor(socket: Socket) {
    this.socket = socket;
    let input = '';
    socket.on('error', () => socket.destroy());
    socket.on('data', (chunk: Buffer) => {
      input += chunk.toString('latin1');
      let at = 0;
      for (let parsed = parseReply(input); parsed !== null; parsed = parseReply(input, at)) {
        const reader = this.#readers.shift();
        if (reader === undefined) this.#replies.push(parsed[0]);
        else reader.resolve(parsed[0]);
        at = parsed[1];
      }
      input = input.slice(at);
    });
    this.closed = new Promise((resolve) => {
      socket.once('close', () => {
        for (const { reject } of this.#readers.splice(0)) reject(new Error('the connection was closed'));
        resolve();
      });
    });
  }

  /** Connects to a `redis://` or `rediss://` URL, and sends AUTH if there is a token. */
  static async connect(url: string, { ca, token }: { ca?: string; token?: string } = {}): Promise<RespClient> {
    const { protocol, hostname: host, port, pathname: path } = new URL(url);
    const isSecure = protocol === 'rediss:';
    const address = protocol === 'unix:' ? { path } : { host, port: Number(port) };
    const socket = isSecure ? connectTls({ ...address, ca }) : connect(address);
    await once(socket, isSecure ? 'secureConnect' : 'connect');
    const client = new RespClient(socket.setNoDelay());
    const reply = token === undefined ? OK : await client.call('AUTH', token);
    if (JSON.stringify(reply) !== JSON.stringify(OK)) throw new Error(`AUTH failed: ${JSON.stringify(reply)}`);
    return client;
  }

  /** Resolves to the next reply or message. Rejects if the connection closes first. */
  next(): Promise<Resp> {
    if (this.#replies.length > 0) return Promise.resolve(this.#replies.shift()!);
    if (this.socket.closed) return Promise.reject(new Error('the connection was closed'));
    return new Promise((resolve, reject) => this.#readers.push({ resolve, reject }));
  }

  write(bytes: string): void {
    this.socket.write(bytes, 'latin1');
  }

  call(...args: (string | number)[]): Promise<Resp> {
    this.write(encodeCommand(args));
    return this.next();
  }

  /** Sends all commands in one write. */
  pipeline(commands: readonly (readonly (string | number)[])[]): Promise<Resp[]> {
    this.write(commands.map(encodeCommand).join(''));
    return Promise.all(commands.map(() => this.next()));
  }

  close(): void {
    this.socket.destroy();
  }
}

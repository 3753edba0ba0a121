/** Runs CLI commands in the test's own process, which is much faster than spawning, against a scripted HTTP server. */
import { createServer, type IncomingMessage, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { Readable } from 'node:stream';
import { vi } from 'vitest';
import { run } from '../../../src/kv/cli/program.ts';
import { type CliResult, cleanEnvironment, type RunOptions } from './run-cli.ts';

interface InProcessOptions extends RunOptions {
  /** Instead of `stdin`: the descriptor of a file, as with `< FILE`. */
  readonly stdinFd?: number;
  /** Whether stdin is a terminal. */
  readonly isTerminal?: boolean;
  /** Whether stdout is a terminal. */
  readonly toTerminal?: boolean;
}

/** Like `runCli`, but captures this process's standard streams. Not for commands that print help or exit. */
export async function runInProcess(
  args: readonly string[],
  { stdin = '', stdinFd, env, isTerminal = false, toTerminal = false }: InProcessOptions = {},
): Promise<CliResult> {
  const out: Buffer[] = [];
  const err: Buffer[] = [];
  const original = { env: process.env, exitCode: process.exitCode };
  const input = Object.assign(Readable.from([Buffer.from(stdin)]), { isTTY: isTerminal, fd: stdinFd });
  const spies = [
    vi.spyOn(process.stdout, 'write').mockImplementation((data) => out.push(Buffer.from(data)) > 0),
    vi.spyOn(process.stderr, 'write').mockImplementation((data) => err.push(Buffer.from(data)) > 0),
    vi.spyOn(process, 'stdin', 'get').mockReturnValue(input as typeof process.stdin),
  ];
  const { isTTY, columns } = process.stdout;
  Object.assign(process.stdout, { isTTY: toTerminal, columns: 100 });
  process.env = cleanEnvironment(env);
  try {
    const exit = await run(args, process.env);
    const bytes = Buffer.concat(out);
    return { exit, out: bytes.toString(), bytes, err: Buffer.concat(err).toString() };
  } finally {
    for (const spy of spies) spy.mockRestore();
    Object.assign(process, original);
    Object.assign(process.stdout, { isTTY, columns });
  }
}

export interface RecordedRequest {
  readonly method: string;
  /** Path and query, without the timeout. */
  readonly target: string;
  readonly headers: IncomingMessage['headers'];
  readonly body: Buffer;
}

export interface FakeReply {
  readonly status: number;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string | Buffer;
}

export interface FakeNode {
  readonly url: string;
  readonly requests: RecordedRequest[];
  close(): Promise<void>;
}

/** Starts an HTTP server that responds with `reply`. Null drops the connection. */
export async function fakeNode(reply: (request: RecordedRequest) => FakeReply | null): Promise<FakeNode> {
  const requests: RecordedRequest[] = [];
  const server: Server = createServer((request, response) => {
    const chunks: Buffer[] = [];
    request.on('data', (chunk: Buffer) => chunks.push(chunk));
    request.on('end', () => {
      const target = (request.url ?? '').replace(/[?&]timeout=\d+ms/, '');
      const recorded = { method: request.method ?? '', target, headers: request.headers, body: Buffer.concat(chunks) };
      requests.push(recorded);
      const scripted = reply(recorded);
      if (scripted === null) return response.destroy();
      return response
        .writeHead(scripted.status, { 'X-Quorate-Epoch': '1', ...scripted.headers })
        .end(scripted.body ?? '');
    });
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    requests,
    close() {
      server.closeAllConnections();
      return new Promise((resolve) => server.close(() => resolve()));
    },
  };
}

export const json = (status: number, body: unknown, headers: Record<string, string> = {}): FakeReply => ({
  status,
  headers: { 'Content-Type': 'application/json', ...headers },
  body: JSON.stringify(body),
});

export const problem = (status: number, code: string, detail: string, extra: object = {}): FakeReply =>
  json(status, { type: 'about:blank', title: code, status, code, detail, ...extra });

/** Runs a command against a fake node. `index` counts requests from 0. `rows` is stdout split into table cells. */
export async function runAgainst(
  reply: (request: RecordedRequest, index: number) => FakeReply | null,
  args: readonly string[],
  runner: (args: readonly string[]) => Promise<CliResult> = runInProcess,
) {
  const fake = await fakeNode((request) => reply(request, fake.requests.length - 1));
  try {
    const result = await runner([...args, '--endpoints', fake.url]);
    return { ...result, requests: fake.requests, rows: result.out.split('\n').map((line) => line.split(/ {2,}/)) };
  } finally {
    await fake.close();
  }
}

export const summarize = (requests: readonly RecordedRequest[]) =>
  requests.map(({ method, target, body }) => `${method} ${target}${body.length > 0 ? ` ${body}` : ''}`);

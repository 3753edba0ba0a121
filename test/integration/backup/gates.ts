/** Holds back chosen steps of a simulated cluster. */
import { onTestFinished } from 'vitest';
import { Rpc } from '../../../src/kv/cluster/rpc/rpc.ts';
import { backupMethods } from '../../../src/kv/maintenance/backup/backup-methods.ts';
import { decodeCommand, type KvCommand } from '../../../src/kv/storage/store/index.ts';
import { spyOn } from '../../sim/common/spy.ts';

export class Gate {
  /** The number of callers that have arrived. */
  arrivals = 0;
  open = (): void => {};
  readonly #opened = new Promise<void>((resolve) => {
    this.open = resolve;
  });

  readonly pass = (): Promise<void> => {
    this.arrivals++;
    return this.#opened;
  };
}

interface Request {
  readonly shard?: number;
  readonly command?: unknown;
}

/** Delays the matching RPC requests until the gate opens. */
export function gateRequests(matches: (method: object, request: Request) => boolean): Gate {
  const gate = new Gate();
  const restore = spyOn(
    Rpc.prototype,
    'request',
    (request) =>
      async function (this: Rpc, ...args) {
        if (matches(args[1], args[2] as Request)) await gate.pass();
        return request.apply(this, args) as never;
      },
  );
  onTestFinished(restore);
  return gate;
}

export const gatePause = (id: number): Gate =>
  gateRequests((method, { shard }) => method === backupMethods.pause && shard === id);
/** A request carries its command either encoded or as an object. */
export const gateCommand = (kind: KvCommand['kind']): Gate =>
  gateRequests((_, request) => {
    const { command } = request.command instanceof Uint8Array ? (decodeCommand(request.command) as Request) : request;
    return (command as KvCommand | undefined)?.kind === kind;
  });

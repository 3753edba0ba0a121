/** Limits a simulated node's outbound bandwidth, using the production send queue for each peer. */
import type { Channel } from '../../../src/raft/index.ts';
import { DEFAULT_LIMITS } from '../../../src/raft/transport/index.ts';
import { SendQueue } from '../../../src/raft/transport/send-queue.ts';
import { FRAGMENT_BYTES, FrameParser } from '../../../src/raft/transport/wire-frame.ts';
import type { SimClock } from '../clock.ts';
import type { SimTransport } from './sim-transport.ts';

const MIB = 1024 * 1024;

export interface LinkStats {
  readonly sentBytes: number[];
  rejected: number;
}

export function slowLink(
  transport: SimTransport,
  clock: SimClock,
  bytesPerS: number,
  peers?: readonly string[],
): LinkStats {
  const stats: LinkStats = { sentBytes: [0, 0, 0], rejected: 0 };
  const send = transport.send.bind(transport);
  const links = new Map<string, SendQueue['push']>();
  const linkTo = (to: string): SendQueue['push'] => {
    const queue = new SendQueue(DEFAULT_LIMITS.queue);
    const buffer = Buffer.alloc(2 * FRAGMENT_BYTES);
    const parser = new FrameParser(DEFAULT_LIMITS.frameBytes, (channel, frame) => {
      stats.sentBytes[channel]! += frame.length;
      send(to, channel, Buffer.from(frame));
    });
    let busy = false;
    const pump = (): void => {
      const bytes = queue.fill(buffer, 1, MIB);
      busy = bytes > 0;
      if (!busy) return;
      const chunk = Buffer.from(buffer.subarray(0, bytes));
      clock.after((bytes * 1000) / bytesPerS, () => {
        parser.push(chunk);
        pump();
      });
    };
    return (channel, frame, lane) => {
      const taken = queue.push(channel, frame, lane);
      if (!taken) stats.rejected++;
      if (!busy) pump();
      return taken;
    };
  };
  transport.send = (to: string, channel: Channel, frame: Uint8Array, lane?: number): boolean => {
    if (peers !== undefined && !peers.includes(to)) return send(to, channel, frame);
    const link = links.get(to) ?? linkTo(to);
    links.set(to, link);
    return link(channel, frame, lane);
  };
  return stats;
}

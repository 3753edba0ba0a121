/**
 * Interface for cutting or degrading each direction of a peer link. Implemented with TCP proxies and with network
 * namespaces.
 */

export interface Direction {
  readonly from: string;
  readonly to: string;
}

/** Conditions of one direction of a link. */
export interface LinkConditions {
  /** Silently blocks all traffic. */
  readonly cut: boolean;
  readonly delayMs: number;
  /** Maximum extra delay. Byte order is preserved. */
  readonly jitterMs: number;
  /** Probability that a chunk needs retransmission, which also delays later chunks. */
  readonly loss: number;
  /** Probability that a chunk resets its connection. */
  readonly reset: number;
}

export const HEALTHY: LinkConditions = { cut: false, delayMs: 0, jitterMs: 0, loss: 0, reset: 0 };

export interface Links {
  readonly kind: 'proxy' | 'namespaces';
  /** Whether delay and loss are supported. */
  readonly shapes: boolean;
  /** Attaches a node to the host with this index, with healthy links. */
  attach(id: string, host: number): void;
  /** Detaches a node and clears the faults on its links. */
  detach(id: string): void;
  /** Omitted conditions stay unchanged. */
  set(directions: readonly Direction[], conditions: Partial<LinkConditions>): Promise<void>;
  /** Clears all faults. */
  heal(): Promise<void>;
  close(): Promise<void>;
}

/** Whether the direction starts or ends at the node. */
export const touches = (id: string, { from, to }: Direction): boolean => from === id || to === id;

export const directionName = ({ from, to }: Direction): string => `${from}→${to}`;

export function directionOf(name: string): Direction {
  const [from = '', to = ''] = name.split('→');
  return { from, to };
}

/** Both directions of every link between `some` and `others`. */
export function bothWays(some: readonly string[], others: readonly string[]): Direction[] {
  return some.flatMap((a) =>
    others.flatMap((b) =>
      a === b
        ? []
        : [
            { from: a, to: b },
            { from: b, to: a },
          ],
    ),
  );
}

/** The links into a node, from all others. */
export const toward = (to: string, all: readonly string[]): Direction[] =>
  all.filter((id) => id !== to).map((from) => ({ from, to }));

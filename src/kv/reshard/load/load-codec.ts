/**
 * Wire format of a node's load report: MessagePack around two little-endian tables.
 *
 *   rates := (slot:u16 reads:f32 writes:f32)*      requests per second, ascending by slot
 *   sizes := (slot:u16 bytes:f64)*                 ascending by slot
 *
 * The tables are packed because validating up to 16,384 objects would block the event loop.
 */
import * as z from 'zod';
import { SLOT_COUNT, type SlotStats } from '../../../shardctrl/index.ts';
import type { SlotRate } from './load-rates.ts';

const RATE_BYTES = 10;
const SIZE_BYTES = 10;
/** Maximum number of keys in one report. */
const MAX_KEYS = 1_000;

export function encodeRates(rates: readonly SlotRate[]): Buffer {
  const table = Buffer.allocUnsafe(rates.length * RATE_BYTES);
  rates.forEach(({ slot, reads, writes }, i) => {
    table.writeUInt16LE(slot, i * RATE_BYTES);
    table.writeFloatLE(reads, i * RATE_BYTES + 2);
    table.writeFloatLE(writes, i * RATE_BYTES + 6);
  });
  return table;
}

const viewOf = (table: Uint8Array): DataView => new DataView(table.buffer, table.byteOffset, table.byteLength);

/** Takes a callback to avoid allocating an object per row. */
export function eachRate(table: Uint8Array, visit: (slot: number, reads: number, writes: number) => void): void {
  const view = viewOf(table);
  for (let at = 0; at + RATE_BYTES <= table.length; at += RATE_BYTES) {
    visit(view.getUint16(at, true), view.getFloat32(at + 2, true), view.getFloat32(at + 6, true));
  }
}

export function encodeSizes(sizes: readonly Pick<SlotStats, 'slot' | 'bytes'>[]): Buffer {
  const table = Buffer.allocUnsafe(sizes.length * SIZE_BYTES);
  sizes.forEach(({ slot, bytes }, i) => {
    table.writeUInt16LE(slot, i * SIZE_BYTES);
    table.writeDoubleLE(bytes, i * SIZE_BYTES + 2);
  });
  return table;
}

export function eachSize(table: Uint8Array, visit: (slot: number, bytes: number) => void): void {
  const view = viewOf(table);
  for (let at = 0; at + SIZE_BYTES <= table.length; at += SIZE_BYTES) {
    visit(view.getUint16(at, true), view.getFloat64(at + 2, true));
  }
}

const isAmount = (value: number): boolean => Number.isFinite(value) && value >= 0;

function isValidRateTable(table: Uint8Array): boolean {
  let valid = table.length % RATE_BYTES === 0;
  eachRate(table, (slot, reads, writes) => {
    valid &&= slot < SLOT_COUNT && isAmount(reads) && isAmount(writes);
  });
  return valid;
}

function isValidSizeTable(table: Uint8Array): boolean {
  let valid = table.length % SIZE_BYTES === 0;
  eachSize(table, (slot, stored) => {
    valid &&= slot < SLOT_COUNT && isAmount(stored);
  });
  return valid;
}

export const loadRequestSchema = z.object({
  /** Also report slot sizes for the shards the node leads. */
  sizes: z.boolean(),
  /** Report the rates of the last seconds instead of the sustained ones. */
  recent: z.boolean().optional(),
});

const bytes = z.custom<Uint8Array>((value) => value instanceof Uint8Array);
const rate = z.number().min(0);
const heavyKeys = z.object({
  keys: z
    .array(z.object({ key: bytes, rate, excess: rate, deviation: rate }))
    .max(MAX_KEYS)
    .readonly(),
  floor: rate,
});

export const loadResponseSchema = z.object({
  rates: bytes.refine(isValidRateTable, 'invalid rate table'),
  /** The shards the node leads. */
  leads: z.array(
    z.object({ shard: z.number(), term: z.number(), sizes: bytes.refine(isValidSizeTable, 'invalid size table') }),
  ),
  ...heavyKeys.shape,
  /** The keys whose locks requests wait for. */
  waits: heavyKeys,
});
export type LoadResponse = z.infer<typeof loadResponseSchema>;

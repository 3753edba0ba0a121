/** Changes two sizes in the engine's WebAssembly module, for which the library has no setting that works. */

const PAGE_BYTES = 65_536;
/** The stack grows down from this address towards the static data, and the heap grows up from it. */
const STACK_TOP = { built: 96_800, wanted: 983_040 } as const;

const leb128 = (value: number, length: number): number[] =>
  Array.from({ length }, (_, i) => ((value >> (7 * i)) & 0x7f) | (i < length - 1 ? 0x80 : 0));

/** One memory, with this minimum and maximum. */
const memorySection = (pages: number): number[] => [5, 6, 1, 1, ...leb128(pages, 2), ...leb128(pages, 2)];
/** A mutable 32-bit global with a constant as its initial value. */
const stackPointer = (address: number): number[] => [0x7f, 1, 0x41, ...leb128(address, 3)];
/** The initial value of the allocator's end of the heap, in the static data. */
const heapEnd = (address: number): number[] => [address & 0xff, (address >> 8) & 0xff, address >> 16];

/**
 * Sets the memory, and enlarges the C stack. Nothing checks that stack, and its 64 KiB are too few for the nesting that
 * Lua and `cjson` allow, so a script would overwrite the static data and return wrong results.
 * @param memoryBytes from 8 MiB to below 1 GiB
 */
export function resizeModule(module: Buffer, memoryBytes: number): Buffer {
  const resized = Buffer.from(module);
  for (const [built, wanted] of [
    [memorySection(1_024), memorySection(Math.ceil(memoryBytes / PAGE_BYTES))],
    [stackPointer(STACK_TOP.built), stackPointer(STACK_TOP.wanted)],
    [heapEnd(STACK_TOP.built), heapEnd(STACK_TOP.wanted)],
  ] as const) {
    const at = module.indexOf(Buffer.from(built));
    if (at < 0 || at !== module.lastIndexOf(Buffer.from(built)))
      throw new Error('invariant: the Lua engine is the pinned build');
    resized.set(wanted, at);
  }
  return resized;
}

/** Method spies, with which the simulator observes production code that has no port. They patch prototypes. */

/** Restores the original method. */
export type Spy = () => void;

/** Replaces a method with `wrap(original)`. The original may itself be a spy. */
export function spyOn<T, K extends keyof T>(prototype: T, name: K, wrap: (original: T[K]) => T[K]): Spy {
  const original = prototype[name];
  prototype[name] = wrap(original);
  return () => {
    prototype[name] = original;
  };
}

/** Calls `listener` before every call of the method. */
export function beforeCall<K extends string, T extends Record<K, (...args: never[]) => unknown>>(
  prototype: T,
  name: K,
  listener: (this: T, ...args: Parameters<T[K]>) => void,
): Spy {
  return spyOn(
    prototype,
    name,
    (original) =>
      function (this: T, ...args: Parameters<T[K]>) {
        listener.apply(this, args);
        return original.apply(this, args);
      } as T[K],
  );
}

/** Removes the spies when `run` ends. Spies are global, so a process can run only one simulation at a time. */
export async function withSpies<T>(run: () => Promise<T>, spies: readonly Spy[]): Promise<T> {
  try {
    return await run();
  } finally {
    for (const restore of [...spies].reverse()) restore();
  }
}

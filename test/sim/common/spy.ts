/** Method spies, with which the simulator observes production code that has no port. They patch prototypes. */

/** Restores the original method. */
export type StandIn = () => void;

/** Replaces a method with `wrap(original)`. The original may itself be a spy. */
export function standIn<T, K extends keyof T>(prototype: T, name: K, wrap: (original: T[K]) => T[K]): StandIn {
  const original = prototype[name];
  prototype[name] = wrap(original);
  return () => {
    prototype[name] = original;
  };
}

/** Calls `listener` before every call of the method. */
export function before<K extends string, T extends Record<K, (...args: never[]) => unknown>>(
  prototype: T,
  name: K,
  heard: (this: T, ...args: Parameters<T[K]>) => void,
): StandIn {
  return standIn(
    prototype,
    name,
    (original) =>
      function (this: T, ...args: Parameters<T[K]>) {
        heard.apply(this, args);
        return original.apply(this, args);
      } as T[K],
  );
}

/** Removes the spies when `run` ends. Spies are global, so a process can run only one simulation at a time. */
export async function withStandIns<T>(run: () => Promise<T>, standIns: readonly StandIn[]): Promise<T> {
  try {
    return await run();
  } finally {
    for (const putBack of [...standIns].reverse()) putBack();
  }
}

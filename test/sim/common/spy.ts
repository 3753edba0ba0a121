/** How the simulator listens to the product where there is no port: it stands in front of a method, for all objects of a class. */

/** Puts the method back. */
export type StandIn = () => void;

/** `wrap` is given what is there now, which may be another stand-in. */
export function standIn<T, K extends keyof T>(prototype: T, name: K, wrap: (original: T[K]) => T[K]): StandIn {
  const original = prototype[name];
  prototype[name] = wrap(original);
  return () => {
    prototype[name] = original;
  };
}

/** `heard` is told of each call first. */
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

/** They stand for as long as `run` runs. One simulation at a time in a process. */
export async function withStandIns<T>(run: () => Promise<T>, standIns: readonly StandIn[]): Promise<T> {
  try {
    return await run();
  } finally {
    for (const putBack of [...standIns].reverse()) putBack();
  }
}

/** Keeps values that are derived from an object for as long as that object lives. */

/** Its constructor returns the argument, so a subclass adds its private fields to an existing object. */
class Extension {
  constructor(target: object) {
    // biome-ignore lint/correctness/noConstructorReturn: see above
    return target;
  }
}

export interface Attachment<Key extends object, Value> {
  get(key: Key): Value | undefined;
  /** Call at most once for each key. Returns the value. */
  set(key: Key, value: Value): Value;
}

/**
 * Works like a `WeakMap`, but stores the value in a private field of the key. For objects that live as briefly as a
 * request, that takes a quarter of the time. A copy made with a spread does not get the value, which might not fit it.
 */
export function attachment<Key extends object, Value>(): Attachment<Key, Value> {
  class Attached extends Extension {
    #value: Value | undefined;

    static get(key: Key): Value | undefined {
      return #value in key ? key.#value : undefined;
    }

    static set(key: Key, value: Value): Value {
      new Attached(key).#value = value;
      return value;
    }
  }
  return Attached;
}

/** Caches a function's result with its first argument. That argument must determine the result. */
export function memoize<Key extends object, Rest extends unknown[], Value extends object>(
  compute: (key: Key, ...rest: Rest) => Value,
  values: Attachment<Key, Value> = attachment(),
): (key: Key, ...rest: Rest) => Value {
  return (key, ...rest) => values.get(key) ?? values.set(key, compute(key, ...rest));
}

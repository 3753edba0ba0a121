/** Replaces these globals in the bundle. Node.js defines them as accessors, so that each use would be a function call. */
export { Buffer } from 'node:buffer';
export { performance } from 'node:perf_hooks';

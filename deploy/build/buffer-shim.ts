/** Provides `Buffer` to the browser build of the client. The path selects the package instead of Node's module. */
export { Buffer } from 'buffer/index.js';

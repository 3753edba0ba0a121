/**
 * Serves the data routes directly on `node:http`. This is the hot path, and Express handles only a sixth as many small
 * requests per second.
 */

import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Caller } from '../../../api/auth/access.ts';
import type { KvService } from '../../../api/index.ts';
import { fail } from '../../../api/result.ts';
import { declaredLength, expectsContinue, readBody } from '../server/body-reader.ts';
import { claimOf, connectionOf, isClientGone } from '../server/connection.ts';
import { requestIdOf } from '../server/request-headers.ts';
import { spanOf } from '../server/request-span.ts';
import type { Call, Responder } from '../server/responder.ts';
import { EMPTY_BODY, type HttpResponse, internalError, type Rejection, rejectionResponse } from '../server/response.ts';
import { type Accepted, accept, bodyBytesMax, bodyTooLarge, categoryOf, dispatch, type Resource } from './dispatch.ts';

export class DataListener {
  readonly #kv: KvService;
  readonly #responder: Responder;
  readonly #valueBytes: number;

  constructor(kv: KvService, responder: Responder, config: { valueBytes: number }) {
    this.#kv = kv;
    this.#responder = responder;
    this.#valueBytes = config.valueBytes;
  }

  serve(req: IncomingMessage, res: ServerResponse, resource: Resource, target: string, caller: Caller): void {
    const startMs = performance.now();
    const request = accept(this.#kv, caller, resource, req.method ?? '', target, req.headers, this.#valueBytes);
    if (!request.ok) {
      this.#reject({ req, res, operation: 'invalid', requestId: requestIdOf(req.headers), startMs }, request);
      return;
    }
    request.head.context.span = spanOf(req);
    request.head.context.allowance = claimOf(req);
    request.head.context.pausedMs = connectionOf(req.socket)!.pausedMs;
    const { name: operation, isLongPoll: longPoll = false } = request.route;
    const { context } = request.head;
    const call: Call = { req, res, operation, requestId: context.requestId, startMs, longPoll };
    if (request.route.body === undefined) this.#run(call, request, EMPTY_BODY);
    else this.#readAndRun(call, request);
  }

  #reject(call: Call, rejection: Rejection): void {
    this.#responder.sendBeforeBody(call, rejectionResponse(rejection, this.#kv.epoch()), this.#valueBytes);
  }

  #readAndRun(call: Call, request: Accepted): void {
    const { route, head, input } = request;
    const maxBytes = bodyBytesMax(request);
    const declaredBytes = declaredLength(call.req);
    if (declaredBytes !== null && declaredBytes > maxBytes) return this.#reject(call, bodyTooLarge(request, maxBytes));
    if (expectsContinue(call.req)) call.res.writeContinue();
    const options = {
      maxBytes,
      isJson: route.body !== 'value',
      claim: claimOf(call.req),
      category: () => (route.body === 'value' ? categoryOf(this.#kv, route, input) : route.name),
      maxWaitMs: head.context.timeoutMs - head.minTimeoutMs,
    };
    readBody(call.req, declaredBytes, options, (result) => {
      if (result.kind === 'whole') {
        head.context.timeoutMs -= Math.floor(Math.min(result.waitedMs, options.maxWaitMs));
        this.#run(call, request, result.body);
      } else if (result.kind !== 'aborted') {
        const rejection =
          result.kind === 'too_large' ? bodyTooLarge(request, maxBytes) : fail(result.error.code, result.error.detail);
        const response = rejectionResponse(rejection, this.#kv.epoch());
        // An overloaded node accepts new connections slowly, so it keeps one whose body is known to end soon.
        if (result.kind === 'overloaded') this.#responder.sendDuringBody(call, response, maxBytes);
        else this.#responder.sendAndLinger(call, response);
      }
    });
  }

  #run(call: Call, request: Accepted, body: Buffer): void {
    let responded = false;
    const { socket } = call.req;
    const { timeout = 0 } = socket;
    if (call.longPoll) {
      socket.setTimeout(0);
      connectionOf(socket)!.beginLongWait();
    }
    const respond = (response: HttpResponse): void => {
      if (responded) throw new Error('invariant: a request got two responses');
      responded = true;
      if (call.longPoll) socket.setTimeout(timeout);
      try {
        this.#responder.send(call, response);
      } catch (error) {
        this.#failed(call, error);
      }
    };
    const onError = (error: unknown): void => {
      if (responded) throw error;
      this.#responder.logFailure(call, error);
      respond(internalError(this.#kv.epoch()));
    };
    const isCancelled = (): boolean => isClientGone(call.req) || this.#responder.interrupts(call);
    try {
      dispatch(this.#kv, request, body, respond, isCancelled)?.catch(onError);
    } catch (error) {
      onError(error);
    }
  }

  #failed(call: Call, error: unknown): void {
    this.#responder.logFailure(call, error);
    if (!call.res.headersSent) this.#responder.send(call, internalError(this.#kv.epoch()));
  }
}

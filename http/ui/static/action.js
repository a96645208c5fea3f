// A write that the user starts, with its progress and its failure.

import {write} from './api.js';
import {h, redraw} from './dom.js';
import {nodeIsDown, pollCluster} from './state.js';

const writesFail = () => nodeIsDown() || pollCluster().data?.writes.available === false;

export class Action {
  isPending = false;
  #failure = '';
  #failedInOutage = false;

  /**
   * Resolves to true if the write has succeeded. It sends nothing while an earlier write is pending.
   * @param {string} method
   * @param {string} path
   * @param {object} body
   */
  async send(method, path, body) {
    if (this.isPending) return false;
    this.isPending = true;
    this.#failure = '';
    this.#failedInOutage = false;
    redraw();
    this.#failure = await write(method, path, body);
    this.isPending = false;
    redraw();
    return !this.#failure;
  }

  /** Describes the failure of the last write, or returns null. A failure that an outage has caused ends with the outage. */
  alert() {
    if (this.#failure && writesFail()) this.#failedInOutage = true;
    else if (this.#failedInOutage) this.#failure = '';
    return this.#failure ? h('p', {class: 'error', role: 'alert'}, this.#failure) : null;
  }
}

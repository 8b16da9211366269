/**
 * Replaces signals on Windows, where every signal kills. Each process of the shop loads this file
 * first there, and gets its signals as messages from the shop.
 */

export type SignalMessage = { readonly signal: 'SIGTERM' | 'SIGUSR2' } | { readonly pauseMs: number };

process.on('message', (message: SignalMessage) => {
  // Blocks the event loop, as SIGSTOP would.
  if ('pauseMs' in message) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, message.pauseMs);
  // As with a real signal, a process without a listener ends.
  else if (!process.emit(message.signal, message.signal)) process.exit(1);
});
// Waiting for messages does not keep the process alive.
process.channel?.unref();

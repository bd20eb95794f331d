// Prints each event of a stream of changes with its id. Resuming is left to the EventSource.
import { EventSource } from "eventsource";

const source = new EventSource(process.argv[2]);
source.onmessage = event => console.log(JSON.stringify({ id: event.lastEventId, ...JSON.parse(event.data) }));
source.onerror = error => {
  if (source.readyState === EventSource.CLOSED) throw new Error(`it has given up: ${error.message}`);
};

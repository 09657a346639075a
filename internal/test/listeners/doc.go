// Package listeners has the tests that every listener other than Kafka's must pass: the node's HTTP listener, the
// console, Connect, the schema registry, the Iceberg catalog and the PostgreSQL protocol. They check the rules of
// packages listener and intake in the real program, and measure the memory of the worst requests that the limits admit.
package listeners

// Package java reproduces the behavior of Java's standard library where Kafka's protocol or Kafka
// Connect's configurations and record formats depend on it: regular expressions, replacement strings, date
// patterns, the text of numbers, the decoding of invalid UTF-8, and the iteration order of hash maps.
//
// To run the main tests of this package:
//
//	go test ./internal/text/java ./connect/internal/oracle
package java

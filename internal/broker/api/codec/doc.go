// Package codec encodes and decodes the parts of Kafka request and response bodies that package api
// does not leave to kmsg.
//
// [Reader] and [Writer] handle the protocol's primitive types, in both the classic and the flexible
// (KIP-482) encoding. Produce and Fetch use them directly, so that a request is parsed in place and
// its response is written without allocating.
//
// A [Shape] describes the layout of one API's request body. kmsg's decoders trust the counts in a
// body: one that declares four billion tagged fields makes them loop for minutes. Every body is
// therefore checked against its Shape and Kafka's limits before kmsg decodes it. The check also
// bounds the decoded size, costs a few nanoseconds per field, and does not allocate unless the body
// has tagged fields or invalid UTF-8.
//
// A Reader or Writer is used by one goroutine at a time. A Shape is immutable.
package codec

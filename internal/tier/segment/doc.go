// Package segment defines the objects that tiered storage keeps in an object store: their keys and
// their formats (docs/formats/tier.md).
//
// A remote segment is two objects. KEY.log holds record batches exactly as a local segment does. KEY.meta holds a Meta:
// all that is needed to search the batches, to read them with read_committed, and to continue the log after them. A
// partition's list of remote segments is its chain (package chain). A third kind of object, KEY.index, holds older
// entries of that list, which keeps the chain's own record small.
//
// Objects are immutable and no key is used twice, so anything read from a store may be cached by key.
// The codecs are pure. ReadMeta, Resolve and Walk read from a store and keep no state.
package segment

// Package producerepoch has the arithmetic of producer epochs, which have 16 bits and must not overflow. It is pure.
//
// A producer ID has the epochs 0 to Last for its records, and Reserved for the markers that end a transaction of the
// epoch Last. The producer then continues with a new ID and epoch 0, which only its transaction coordinator can assign.
package producerepoch

import "math"

const (
	// Last is the last epoch that a client may be given.
	Last = Reserved - 1
	// Reserved is the highest epoch. It fences the epoch Last, and is never given to a client.
	Reserved = math.MaxInt16
)

// Next returns the epoch that fences the given epoch. No epoch follows Reserved, so Next returns it unchanged.
func Next(epoch int16) int16 { return min(epoch, Last) + 1 }

// Previous returns the epoch that a producer had before a bump to the given epoch. For 0, that is the last epoch of its
// previous producer ID.
func Previous(epoch int16) int16 {
	if epoch == 0 {
		return Last
	}
	return epoch - 1
}

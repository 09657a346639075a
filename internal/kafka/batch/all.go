package batch

import "iter"

// First returns the batch at the start of data, as a view of it. It checks the length and the magic, but
// not the CRC.
//
// It returns [ErrShort] if data is empty or ends inside the batch, and otherwise the errors of [Peek].
func First(data []byte) (Batch, error) {
	size, err := Peek(data)
	if err != nil {
		return nil, err
	}
	if size > len(data) {
		return nil, ErrShort
	}
	return data[:size:size], nil // appending to the batch must not overwrite the next one
}

// All yields the consecutive batches in data, as [First] returns them.
//
// If bytes remain that do not start with a whole batch, the last pair holds those bytes and First's error.
// [ErrShort] then marks a truncated batch, with which a fetch response may end. The bytes can be fewer than
// the header that the accessors need.
//
// All allocates only the error of a malformed batch.
func All(data []byte) iter.Seq2[Batch, error] {
	return func(yield func(Batch, error) bool) {
		for rest := data; len(rest) > 0; {
			b, err := First(rest)
			if err != nil {
				b = rest // which ends the loop
			}
			// With a single call of yield, the compiler inlines the body of the caller's loop.
			if !yield(b, err) {
				return
			}
			rest = rest[len(b):]
		}
	}
}

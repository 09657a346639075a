package streams

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"reflect"
	"time"

	"ottla.dev/ottla/internal/engine/event"
	"ottla.dev/ottla/streams/internal/graph"
)

// A Serde converts keys or values to and from bytes. It never sees a null. It must be safe for
// concurrent use, and equal keys must have equal bytes.
type Serde[T any] interface {
	// Append appends the encoded form of v to dst.
	Append(dst []byte, v T) ([]byte, error)
	// Decode sets *v, which is the zero value. It must not retain data.
	Decode(data []byte, v *T) error
}

// Serdes for basic types. Their formats are those of the serdes of Kafka's Java client: numbers are
// big-endian, and strings are their bytes.
const (
	String  = stringSerde(0)     // a Serde[string]
	Bytes   = bytesSerde(0)      // a Serde[[]byte]
	Int32   = intSerde[int32](4) // a Serde[int32]
	Int64   = intSerde[int64](8) // a Serde[int64]
	Float64 = floatSerde(0)      // a Serde[float64]
)

type stringSerde uint8

func (stringSerde) Append(dst []byte, v string) ([]byte, error) { return append(dst, v...), nil }

func (stringSerde) Decode(data []byte, v *string) error {
	*v = string(data)
	return nil
}

type bytesSerde uint8

func (bytesSerde) Append(dst, v []byte) ([]byte, error) { return append(dst, v...), nil }

func (bytesSerde) Decode(data []byte, v *[]byte) error {
	*v = append([]byte{}, data...)
	return nil
}

// intSerde is the number of bytes of an integer.
type intSerde[T int | int16 | int32 | int64] uint8

func (size intSerde[T]) Append(dst []byte, v T) ([]byte, error) {
	var buf [8]byte
	binary.BigEndian.PutUint64(buf[:], uint64(v))
	return append(dst, buf[8-size:]...), nil
}

func (size intSerde[T]) Decode(data []byte, v *T) error {
	if len(data) != int(size) {
		return fmt.Errorf("got %d bytes for a big-endian number of %d bytes", len(data), size)
	}
	var buf [8]byte
	copy(buf[8-size:], data)
	*v = T(binary.BigEndian.Uint64(buf[:]))
	return nil
}

type floatSerde uint8

func (floatSerde) Append(dst []byte, v float64) ([]byte, error) {
	return binary.BigEndian.AppendUint64(dst, math.Float64bits(v)), nil
}

func (floatSerde) Decode(data []byte, v *float64) error {
	var bits int64
	err := Int64.Decode(data, &bits)
	*v = math.Float64frombits(uint64(bits))
	return err
}

// Windowed is a key with its window. End is exclusive for tumbling and hopping windows, and inclusive
// for sliding and session windows. The times are in UTC.
type Windowed[K any] struct {
	Key        K
	Start, End time.Time
}

func windowed[K any](key K, start, end int64) Windowed[K] {
	return Windowed[K]{key, timeOf(start), timeOf(end)}
}

func timeOf(ms int64) time.Time { return time.UnixMilli(ms).UTC() }

// WindowedKeys returns the serde of Kafka Streams for the keys of tumbling, hopping and sliding windows
// of a size: the key, and then the start. Records are partitioned by the key alone.
func WindowedKeys[K any](key Serde[K], size time.Duration) Serde[Windowed[K]] {
	return newWindowSerde(windowSerde[K]{key: key, size: size.Milliseconds()})
}

// SessionKeys returns the serde of Kafka Streams for the keys of session windows: the key, the end and
// the start. Records are partitioned by the key alone.
func SessionKeys[K any](key Serde[K]) Serde[Windowed[K]] {
	return newWindowSerde(windowSerde[K]{key: key, session: true})
}

type windowSerde[K any] struct {
	key     Serde[K]
	size    int64
	session bool
}

func (s windowSerde[K]) Append(dst []byte, w Windowed[K]) ([]byte, error) {
	dst, err := s.key.Append(dst, w.Key)
	if s.session {
		dst = binary.BigEndian.AppendUint64(dst, uint64(w.End.UnixMilli()))
	}
	return binary.BigEndian.AppendUint64(dst, uint64(w.Start.UnixMilli())), err
}

func (s windowSerde[K]) Decode(data []byte, w *Windowed[K]) error {
	n := len(data) - s.WindowBytes()
	if n < 0 {
		return fmt.Errorf("got %d bytes for a windowed key of at least %d bytes", len(data), s.WindowBytes())
	}
	start := int64(binary.BigEndian.Uint64(data[len(data)-8:]))
	w.Start = timeOf(start)
	w.End = timeOf(start + s.size)
	if s.session {
		w.End = timeOf(int64(binary.BigEndian.Uint64(data[n:])))
	}
	return s.key.Decode(data[:n], &w.Key)
}

func (s windowSerde[K]) WindowBytes() int {
	if s.session {
		return 16
	}
	return 8
}

// defaulted marks a type for which a step has used the default serde.
type defaulted struct{}

// UseSerde sets the serde for keys or values of type T in stores and repartition topics. It must precede
// the steps that need it.
//
// A key or value keeps the serde of its topic while its type stays the same. For a type that a step
// introduces, the default is [String], [Bytes], [Float64], a big-endian integer for int, int16, int32
// and int64, and otherwise [JSON]. The serdes of package formats that write schema IDs keep these IDs
// out of stores and repartition topics, so their keys and values have the default too.
func UseSerde[T any](b *Builder, serde Serde[T]) {
	g := b.graph()
	t := reflect.TypeFor[T]()
	if _, taken := g.Values()[t]; taken || serde == nil {
		g.Errorf("UseSerde: call it once for %v, with a serde that is not nil, before the steps that use the type", t)
		return
	}
	if localOrNil(serde) == nil {
		serdeOr[T](b, nil) // notes an error if the default serde cannot store T
	}
	g.Values()[t] = identifiable(local(serde))
}

// serdeOr returns known, or if that is nil the builder's serde for T.
func serdeOr[T any](b *Builder, known Serde[T]) Serde[T] {
	g := b.graph()
	t := reflect.TypeFor[T]()
	if known != nil {
		return known
	}
	if serde, ok := g.Values()[t].(Serde[T]); ok {
		return serde
	}
	_, checked := g.Values()[t]
	g.Values()[t] = defaulted{}
	if lost := lostInJSON(t, map[reflect.Type]bool{}); lost != "" && !checked {
		g.Errorf("the default JSON serde cannot store %v, because it would lose %s: change the type, or call UseSerde",
			t, lost)
	}
	return defaultSerde[T]()
}

func defaultSerde[T any]() Serde[T] {
	for _, basic := range []any{String, Bytes, Int32, Int64, Float64, intSerde[int](8), intSerde[int16](2)} {
		if serde, ok := basic.(Serde[T]); ok {
			return serde
		}
	}
	return JSON[T]()
}

// inherit returns serde if it is one for T, and otherwise nil.
func inherit[T any](serde any) Serde[T] {
	s, _ := serde.(Serde[T])
	return s
}

// boxed gives an identity to a serde whose type cannot be compared.
type boxed[T any] struct{ Serde[T] }

func (b *boxed[T]) WindowBytes() int { return graph.WindowBytes(b.Serde) }

func identifiable[T any](serde Serde[T]) Serde[T] {
	if reflect.ValueOf(serde).Comparable() {
		return serde
	}
	return &boxed[T]{serde}
}

// sameSerde reports whether two serdes from identifiable are known to have the same format.
func sameSerde[T any](a, b Serde[T]) bool {
	_, jsonA := a.(*jsonSerde[T])
	_, jsonB := b.(*jsonSerde[T])
	return jsonA && jsonB || a == b
}

// differentSerdes reports whether two serdes are known and of different types. Equal keys then have
// different bytes, and are in different partitions.
func differentSerdes[T any](a, b Serde[T]) bool {
	return a != nil && b != nil && reflect.TypeOf(unboxed(a)) != reflect.TypeOf(unboxed(b))
}

func unboxed[T any](serde Serde[T]) Serde[T] {
	if b, ok := serde.(*boxed[T]); ok {
		return b.Serde
	}
	return serde
}

func formatOf[T any](serde Serde[T]) event.Format[T] {
	// Stores pass their own header in dst, and a serde that drops it would corrupt them.
	encode := func(dst []byte, v T) ([]byte, error) {
		data, err := serde.Append(dst, v)
		if err == nil && !bytes.HasPrefix(data, dst) {
			err = fmt.Errorf("invalid serde %T: the result of Append must start with dst", unboxed(serde))
		}
		return data, err
	}
	return event.Format[T]{Append: encode, Decode: serde.Decode, Mutable: mutable(reflect.TypeFor[T]())}
}

// mutable reports whether copies of a value can share memory that can be modified.
func mutable(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map, reflect.Interface, reflect.Func:
		return true
	case reflect.Array:
		return mutable(t.Elem())
	case reflect.Struct:
		for f := range t.Fields() {
			if t != reflect.TypeFor[time.Time]() && mutable(f.Type) {
				return true
			}
		}
	}
	return false
}

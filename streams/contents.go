package streams

import (
	"reflect"

	"ottla.dev/ottla/internal/engine/topology"
	"ottla.dev/ottla/streams/internal/shape"
)

// Each step describes the keys and values that it stores, so that Run can reject a deployment that would misread the
// data of the previous deployment. Package shape has the rules.

// shapeOf returns the description of a serde.
func shapeOf[T any](serde Serde[T]) shape.Format {
	_, isJSON := serde.(*jsonSerde[T])
	if isJSON {
		return shape.Format{Encoding: shape.JSON, Type: reflect.TypeFor[T]()}
	}
	return shape.Format{Encoding: plainEncoding(serde), Type: reflect.TypeFor[T]()}
}

func plainEncoding(serde any) shape.Encoding {
	switch serde.(type) {
	case stringSerde, bytesSerde:
		return shape.Raw
	case intSerde[int16]:
		return shape.Int16
	case intSerde[int32]:
		return shape.Int32
	case intSerde[int64], intSerde[int]:
		return shape.Int64
	case floatSerde:
		return shape.Float64
	}
	return shape.Unknown
}

// describeJoin describes the stores of a join of streams. The first two have the records of its sides. The third, of an
// outer join, has the same formats.
func describeJoin(b *Builder, step string, stores []topology.StoreSpec, keys, lefts, rights shape.Format) {
	b.graph().DescribeStore(stores[0].Name, step, keys, lefts)
	b.graph().DescribeStore(stores[1].Name, step, keys, rights)
}

package convert

import (
	"encoding/binary"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/connect/internal/cache"
)

const (
	// shapeEntryBytes estimates the memory of one entry of a shape, without its name.
	shapeEntryBytes = 64
	// maxScratchMembers keeps one huge record from pinning memory in a converter.
	maxScratchMembers = 4096
)

// A shape is the map that objects with the same member names become, in the order of Java's HashMap.
// Each value is the index of the member that has the entry's value.
type shape connect.Map

// shapeCache reads objects without a schema. The records of a topic have few shapes, and sharing the
// keys and their order saves much of the cost of reading one. The zero value is ready for use.
type shapeCache struct {
	shapes    cache.Cache[string, shape] // by signature
	members   []member                   // of the objects that are being read, the innermost last
	signature []byte                     // the names of one object, each after its length
}

type member struct {
	name  []byte
	value any
}

// object reads the object at the reader's position.
func (c *shapeCache) object(r *reader) (connect.Map, error) {
	first := len(c.members)
	defer c.release(first)
	err := r.object(func(name []byte) error {
		value, err := r.schemaless(true)
		if err != nil {
			return inField(string(name), err)
		}
		c.members = append(c.members, member{name: name, value: value})
		return nil
	})
	if err != nil {
		return nil, err
	}

	members := c.members[first:]
	template := c.shapeOf(members)
	object := make(connect.Map, len(template))
	for i, entry := range template {
		object[i] = connect.Entry{Key: entry.Key, Value: members[entry.Value.(int)].value}
	}
	return object, nil
}

// release drops the members from an index on.
func (c *shapeCache) release(first int) {
	clear(c.members[first:])
	c.members = c.members[:first]
	if first == 0 && cap(c.members) > maxScratchMembers {
		c.members = nil
		c.signature = nil
	}
}

func (c *shapeCache) shapeOf(members []member) shape {
	c.signature = c.signature[:0]
	for _, m := range members {
		c.signature = binary.AppendUvarint(c.signature, uint64(len(m.name)))
		c.signature = append(c.signature, m.name...)
	}
	if known, ok := c.shapes.Entries[string(c.signature)]; ok {
		return known
	}

	var b MapBuilder
	for i, m := range members {
		b.Put(string(m.name), i)
	}
	created := shape(b.HashMap(defaultCapacity))
	c.shapes.Put(string(c.signature), created, 2*len(c.signature)+shapeEntryBytes*len(created))
	return created
}

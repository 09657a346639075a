package migrations_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
)

// documents is a database of MongoDB.
type documents struct {
	*history
	db         *mongo.Database
	properties map[string]string
	lastID     map[string]int
	fields     []string // with numbers, which the migrations may change
	serial     int      // for new names
}

// startMongoDB uses the server that the sinks write to.
func startMongoDB(w *wave) func(*history) source {
	return func(h *history) source {
		d := &documents{
			history: h,
			db:      w.mongo.Client.Database(h.name),
			lastID:  map[string]int{},
			fields:  []string{"quantity", "code"},
			properties: map[string]string{
				"connector.class":           "io.debezium.connector.mongodb.MongoDbConnector",
				"mongodb.connection.string": w.mongo.URI,
				"topic.prefix":              h.name,
				"database.include.list":     h.name,
			},
		}
		if h.chance(50) {
			delete(d.properties, "database.include.list")
			d.properties["collection.include.list"] = h.name + "[.](orders|notes)"
			h.journal = append(h.journal, "// with collection.include.list")
		}
		h.must(d.insert(h.random, migrated, initialRows))
		h.must(d.insert(h.random, bystander, coldRows+1))
		return d
	}
}

func (d *documents) config() map[string]string { return d.properties }

func (d *documents) topic(table string) string { return d.name + "." + d.name + "." + table }

// run runs a command that is written in Extended JSON with single quotes.
func (d *documents) run(db *mongo.Database, format string, args ...any) error {
	text := strings.ReplaceAll(fmt.Sprintf(format, args...), "'", `"`)
	var command bson.D
	err := bson.UnmarshalExtJSON([]byte(text), false, &command)
	if err == nil {
		err = db.RunCommand(d.Context(), command).Err()
	}
	if err != nil {
		return fmt.Errorf("%.500s: %w", text, err)
	}
	return nil
}

// exec runs a command of a migration.
func (d *documents) exec(format string, args ...any) bool {
	d.Helper()
	d.journal = append(d.journal, fmt.Sprintf(format, args...))
	db := d.db
	if strings.HasPrefix(format, "{'renameCollection'") {
		db = db.Client().Database("admin")
	}
	d.must(d.run(db, format, args...))
	return true
}

func objectID(n int) string { return fmt.Sprintf("{'$oid': '%024x'}", n) }

func (d *documents) document(random *rand.Rand, id int) string {
	text := fmt.Sprintf("{'_id': %s, 'title': 'Käse %d', 'address': {'city': 'Oslo', 'zip': %d}, 'tags': ['a'], "+
		"'at': {'$date': {'$numberLong': '%d'}}, 'amount': {'$numberDecimal': '%.2f'}",
		objectID(id), random.IntN(1000), random.IntN(1000), 1_700_000_000_000+random.Int64N(1e10), random.Float64()*100)
	for _, field := range d.fields {
		text += fmt.Sprintf(", '%s': %d", field, random.IntN(1000))
	}
	return text + "}"
}

func (d *documents) insert(random *rand.Rand, table string, count int) error {
	var all []string
	for range count {
		d.lastID[table]++
		all = append(all, d.document(random, d.lastID[table]))
	}
	return d.run(d.db, "{'insert': '%s', 'documents': [%s]}", table, strings.Join(all, ", "))
}

func (d *documents) write(random *rand.Rand, table string) error {
	id := coldRows + 1 + random.IntN(d.lastID[table]-coldRows)
	switch random.IntN(5) {
	case 0, 1:
		return d.insert(random, table, 1)
	case 2:
		return d.run(d.db, "{'delete': '%s', 'deletes': [{'q': {'_id': %s}, 'limit': 1}]}", table, objectID(id))
	}
	update := pick(random, d.document(random, id), "{'$set': {'title': 'tea'}, '$inc': {'__v': 1}}",
		"{'$push': {'tags': 'b'}}", "{'$pop': {'tags': 1}}", "{'$unset': {'at': 1}}")
	return d.run(d.db, "{'update': '%s', 'updates': [{'q': {'_id': %s}, 'u': %s}]}", table, objectID(id), update)
}

func (d *documents) mark(id int, text string) error {
	return d.run(d.db, "{'insert': 'notes', 'documents': [{'_id': %s, 'title': '%s'}]}", objectID(id), text)
}

func (d *documents) read(table string) (*original, error) {
	rows, err := readDocuments(d.Context(), d.db.Collection(table))
	return &original{key: documentColumn, kinds: map[string]kind{documentColumn: documentKind}, rows: rows}, err
}

func readDocuments(ctx context.Context, collection *mongo.Collection) (rows []row, _ error) {
	cursor, err := collection.Find(ctx, bson.D{})
	if err != nil {
		return nil, err
	}
	defer cursor.Close(ctx)
	for cursor.Next(ctx) {
		rows = append(rows, row{documentColumn: cursor.Current.String()})
	}
	return rows, cursor.Err()
}

// migrations returns what the scripts of migrate-mongo, Mongoose and the database's tools do. As for an SQL database,
// the weights are estimates that must not follow from the results.
func (d *documents) migrations() []migration {
	return []migration{
		{"give all documents a field", 25, d.addField},
		{"remove a field", 10, d.removeField},
		{"rename a field", 10, d.renameField},
		{"convert a field with a pipeline", 8, d.convertField},
		{"move a field into a subdocument", 5, d.nestField},
		{"create and drop an index (Mongoose)", 15, d.syncIndexes},
		{"create a collection", 8, d.createCollection},
		{"set a validator", 3, d.setValidator},
		{"delete many documents", 5, d.deleteMany},
		{"$merge", 4, d.merge},
		{"$out", 3, d.out},
		{"rename a copy over the collection", 2, d.swap},
		{"mongorestore --drop", 2, d.restore},
	}
}

func (d *documents) newName(family string) string {
	d.serial++
	return fmt.Sprint(family, "_", d.serial)
}

// updateAll also records the migration, as migrate-mongo does.
func (d *documents) updateAll(format string, args ...any) bool {
	d.exec("{'update': 'orders', 'updates': [{'q': {}, 'u': %s, 'multi': true}]}", fmt.Sprintf(format, args...))
	return d.exec("{'insert': 'changelog', 'documents': [{'fileName': '%s.js'}]}", d.newName("migration"))
}

func (d *documents) addField() bool {
	name := d.newName("field")
	value := pick(d.random, "0", "null", "false", "'none'", "[]")
	if value == "0" || value == "null" {
		d.fields = append(d.fields, name)
	}
	return d.updateAll("{'$set': {'%s': %s}}", name, value)
}

// retire returns a field that the application no longer writes.
func (d *documents) retire() (field string, found bool) {
	if len(d.fields) == 0 {
		return "", false
	}
	field = d.fields[0]
	d.fields = d.fields[1:]
	return field, true
}

func (d *documents) removeField() bool {
	field, found := d.retire()
	return found && d.updateAll("{'$unset': {'%s': ''}}", field)
}

func (d *documents) renameField() bool {
	field, found := d.retire()
	if !found {
		return false
	}
	name := d.newName("field")
	d.fields = append(d.fields, name)
	return d.updateAll("{'$rename': {'%s': '%s'}}", field, name)
}

func (d *documents) convertField() bool {
	field, found := d.retire()
	return found && d.updateAll("[{'$set': {'%[1]s': {'$convert': {'input': '$%[1]s', 'to': '%s', 'onError': null}}}}]",
		field, pick(d.random, "string", "long", "double", "decimal"))
}

func (d *documents) nestField() bool {
	field, found := d.retire()
	return found && d.updateAll("[{'$set': {'address.%[1]s': '$%[1]s'}}, {'$unset': '%[1]s'}]", field)
}

func (d *documents) syncIndexes() bool {
	d.exec("{'dropIndexes': 'orders', 'index': '*'}")
	return d.exec("{'createIndexes': 'orders', 'indexes': [{'key': {'title': 1}, 'name': 'title_1'}]}")
}

func (d *documents) createCollection() bool {
	name := d.newName("extra")
	d.exec("{'create': '%s'}", name)
	return d.exec("{'insert': '%s', 'documents': [{'n': 1}]}", name)
}

func (d *documents) setValidator() bool {
	return d.exec("{'collMod': 'orders', 'validator': {'$jsonSchema': {'required': ['title']}}}")
}

func (d *documents) deleteMany() bool {
	return d.exec("{'delete': 'orders', 'deletes': [{'q': {'address.zip': {'$mod': [4, 0]}}, 'limit': 0}]}")
}

// reshape runs a pipeline that leaves out some documents and changes the others.
func (d *documents) reshape(last string) bool {
	return d.exec("{'aggregate': 'orders', 'cursor': {}, 'pipeline': "+
		"[{'$match': {'address.zip': {'$gt': %d}}}, {'$set': {'%s': '$title'}}, %s]}",
		d.random.IntN(300), d.newName("copy"), last)
}

func (d *documents) merge() bool { return d.reshape("{'$merge': {'into': 'orders'}}") }

func (d *documents) out() bool { return d.reshape("{'$out': 'orders'}") }

func (d *documents) swap() bool {
	d.reshape("{'$out': 'orders_new'}")
	d.interleave()
	return d.exec("{'renameCollection': '%[1]s.orders_new', 'to': '%[1]s.orders', 'dropTarget': true}", d.name)
}

// restore loads a dump that has fewer documents than the collection.
func (d *documents) restore() bool {
	d.exec("{'drop': 'orders'}")
	d.exec("{'create': 'orders'}")
	last := d.lastID[migrated]
	d.lastID[migrated] = 0
	d.must(d.insert(rand.New(rand.NewPCG(d.random.Uint64(), 0)), migrated, initialRows/2))
	d.lastID[migrated] = last
	return d.syncIndexes()
}

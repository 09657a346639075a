package datagen

import (
	"encoding/json"
	"fmt"
	"strings"
)

// quickstart is a built-in schema. Its names and types are the same as in Confluent's connector, so that the queries of
// tutorials work. Its values differ, except for the IDs and words that tutorials join or filter on, such as User_1.
type quickstart struct {
	key    string
	schema func() string
}

func quickstarts() map[string]quickstart {
	return map[string]quickstart{
		"users":                  {"userid", usersSchema},
		"users_":                 {"userid", usersWithCollections},
		"pageviews":              {"viewtime", pageviewsSchema},
		"orders":                 {"orderid", ordersSchema},
		"stock_trades":           {"symbol", stockTradesSchema},
		"ratings":                {"rating_id", ratingsSchema},
		"clickstream":            {"ip", clickstreamSchema},
		"clickstream_codes":      {"code", clickstreamCodesSchema},
		"clickstream_users":      {"user_id", clickstreamUsersSchema},
		"inventory":              {"id", inventorySchema},
		"product":                {"id", productSchema},
		"purchases":              {"id", purchasesSchema},
		"transactions":           {"transaction_id", transactionsSchema},
		"stores":                 {"store_id", storesSchema},
		"credit_cards":           {"card_id", creditCardsSchema},
		"fleet_mgmt_description": {"vehicle_id", fleetMgmtDescriptionSchema},
		"fleet_mgmt_location":    {"vehicle_id", fleetMgmtLocationSchema},
		"fleet_mgmt_sensors":     {"vehicle_id", fleetMgmtSensorsSchema},
		"gaming_games":           {"id", gamingGamesSchema},
		"gaming_players":         {"player_id", gamingPlayersSchema},
		"gaming_player_activity": {"player_id", gamingPlayerActivitySchema},
		"pizza_orders":           {"store_id", pizzaOrdersSchema},
		"pizza_orders_completed": {"store_id", pizzaOrdersCompletedSchema},
		"pizza_orders_cancelled": {"store_id", pizzaOrdersCancelledSchema},
		"shoes":                  {"id", shoesSchema},
		"shoe_customers":         {"id", shoeCustomersSchema},
		"shoe_orders":            {"order_id", shoeOrdersSchema},
		"shoe_clickstream":       {"product_id", shoeClickstreamSchema},
	}
}

// The types that several schemas share. The addresses are reserved for documentation (RFC 5737).
const (
	genders     = `{"type":"string","arg.properties":{"options":["MALE","FEMALE","OTHER"]}}`
	firstNames  = `{"type":"string","arg.properties":{"regex":"First_[1-9][0-9]"}}`
	lastNames   = `{"type":"string","arg.properties":{"regex":"Last_[1-9][0-9]"}}`
	fullNames   = `{"type":"string","arg.properties":{"regex":"First_[1-9][0-9] Last_[1-9][0-9]"}}`
	cities      = `{"type":"string","arg.properties":{"options":["Accra","Lima","Lisbon","Osaka","Oslo","Perth"]}}`
	addresses   = `{"type":"string","arg.properties":{"regex":"192[.]0[.]2[.][1-4][0-9]"}}`
	dates       = `{"type":"int","logicalType":"date","arg.properties":{"range":{"min":19700,"max":20400}}}`
	contactInfo = `{"type":"map","values":"string","arg.properties":{"options":[
		{"phone":"5550100","city":"City_1","state":"State_1","zipcode":"10001"},
		{"phone":"5550101","city":"City_2","state":"State_1","zipcode":"10002"},
		{"phone":"5550102","city":"City_3","state":"State_2","zipcode":"20001"}]}}`
)

// record takes the name and the type of each field.
func record(name string, fields ...string) string {
	var list []string
	for i := 0; i < len(fields); i += 2 {
		list = append(list, fmt.Sprintf(`{"name":%q,"type":%s}`, fields[i], fields[i+1]))
	}
	return fmt.Sprintf(`{"type":"record","name":%q,"fields":[%s]}`, name, strings.Join(list, ","))
}

func between[T int | float64](avroType string, low, high T) string {
	return fmt.Sprintf(`{"type":%q,"arg.properties":{"range":{"min":%v,"max":%v}}}`, avroType, low, high)
}

func counting(avroType string, start, step int) string {
	return fmt.Sprintf(`{"type":%q,"arg.properties":{"iteration":{"start":%d,"step":%d}}}`, avroType, start, step)
}

func cycling(start, restart int) string {
	return fmt.Sprintf(`{"type":"int","arg.properties":{"iteration":{"start":%d,"restart":%d}}}`, start, restart)
}

func timestamps(step int) string {
	return fmt.Sprintf(
		`{"type":"long","logicalType":"timestamp-millis","arg.properties":{"iteration":{"start":1700000000000,"step":%d}}}`,
		step)
}

func matching(expr string) string {
	return fmt.Sprintf(`{"type":"string","arg.properties":{"regex":%q}}`, expr)
}

func oneOf(values ...string) string {
	list, _ := json.Marshal(values) // cannot fail
	return fmt.Sprintf(`{"type":"string","arg.properties":{"options":%s}}`, list)
}

func listOf(items string, low, high int) string {
	return fmt.Sprintf(`{"type":"array","items":%s,"arg.properties":{"length":{"min":%d,"max":%d}}}`, items, low, high)
}

func orderLine() string {
	return `{"type":"record","name":"order_line","fields":[{"name":"product_id","type":"int"},{"name":"category","type":"string"},
		{"name":"quantity","type":"int"},{"name":"unit_price","type":"double"},{"name":"net_price","type":"double"}],"arg.properties":{"options":[
		{"product_id":1,"category":"pizza","quantity":1,"unit_price":11.5,"net_price":11.5},
		{"product_id":2,"category":"pizza","quantity":2,"unit_price":13.25,"net_price":26.5},
		{"product_id":3,"category":"salad","quantity":1,"unit_price":6.75,"net_price":6.75},
		{"product_id":4,"category":"drink","quantity":4,"unit_price":2.5,"net_price":10},
		{"product_id":5,"category":"dessert","quantity":3,"unit_price":4.25,"net_price":12.75}]}}`
}

func clickstreamCodesSchema() string {
	return `{"type":"record","name":"clickstream.codes","fields":[{"name":"code","type":"int"},{"name":"definition","type":"string"}],"arg.properties":{"options":[
		{"code":200,"definition":"OK"},{"code":301,"definition":"Moved Permanently"},{"code":304,"definition":"Not Modified"},
		{"code":403,"definition":"Forbidden"},{"code":404,"definition":"Not Found"},{"code":500,"definition":"Internal Server Error"}]}}`
}

func usersSchema() string {
	return record("ksql.users",
		"registertime", between("long", 1700000000000, 1731536000000),
		"userid", matching(`User_[1-9]`),
		"regionid", matching(`Region_[1-9]`),
		"gender", genders,
	)
}

func usersWithCollections() string {
	return record("ksql.users",
		"registertime", between("long", 1700000000000, 1731536000000),
		"userid", matching(`User_[1-9]`),
		"regionid", matching(`Region_[1-9]`),
		"gender", genders,
		"interests", listOf(oneOf("Books", "Cooking", "Cycling", "Music", "Sailing"), 1, 4),
		"contactinfo", contactInfo,
	)
}

func pageviewsSchema() string {
	return record("ksql.pageviews",
		"viewtime", counting("long", 1, 25),
		"userid", matching(`User_[1-9]`),
		"pageid", matching(`Page_[1-9][0-9]`),
	)
}

func ordersSchema() string {
	return record("ksql.orders",
		"ordertime", between("long", 1700000000000, 1731536000000),
		"orderid", counting("int", 0, 1),
		"itemid", matching(`Item_[1-4][0-9]{2}`),
		"orderunits", between("double", 0.5, 12),
		"address", record(
			"address",
			"city", matching(`City_[1-9]{1,2}`),
			"state", matching(`State_[1-9]{1,2}`),
			"zipcode", between("long", 10001, 90000),
		),
	)
}

func stockTradesSchema() string {
	return record("ksql.StockTrade",
		"side", oneOf("BUY", "SELL"),
		"quantity", between("int", 10, 2500),
		"symbol", oneOf("QAAA", "QBBX", "QCDE", "QFOO", "QKLM", "QRST", "QZED"),
		"price", between("int", 20, 800),
		"account", matching(`ACC00[1-3]`),
		"userid", matching(`User_[1-9]`),
	)
}

func ratingsSchema() string {
	return record("ksql.ratings",
		"rating_id", counting("long", 1, 1),
		"user_id", between("int", 1, 21),
		"stars", between("int", 1, 6),
		"route_id", between("int", 100, 900),
		"rating_time", counting("long", 1, 40),
		"channel", oneOf("web", "app", "kiosk", "kiosk-test"),
		"message", oneOf("Left on time.", "The seat was broken.", "Friendly crew.", "My bag is still missing.",
			"Would book again."),
	)
}

func clickstreamSchema() string {
	return record("clickstream.events",
		"ip", addresses,
		"userid", between("int", 1, 31),
		"remote_user", oneOf("-"),
		"time", counting("string", 1, 25),
		"_time", counting("long", 1, 25),
		"request", matching(`GET /(index|search|cart|help|login)\.html HTTP/1\.1`),
		"status", oneOf("200", "301", "304", "403", "404", "500"),
		"bytes", matching(`[1-9][0-9]{2,4}`),
		"referrer", oneOf("-"),
		"agent", oneOf("ExampleBrowser/1.0", "ExampleBrowser/2.4 (mobile)", "ExampleBot/0.9"),
	)
}

func clickstreamUsersSchema() string {
	return record("clickstream.users",
		"user_id", counting("int", 1, 1),
		"username", matching(`user_[a-z]{4}[0-9]{2}`),
		"registered_at", between("long", 1700000000000, 1731536000000),
		"first_name", firstNames,
		"last_name", lastNames,
		"city", cities,
		"level", oneOf("Basic", "Plus", "Gold", "Platinum"),
	)
}

func inventorySchema() string {
	return record("ksql.inventory",
		"id", counting("long", 0, 1),
		"quantity", counting("long", 0, 1),
		"productid", counting("long", 0, 1),
	)
}

func productSchema() string {
	return record("ksql.product",
		"id", counting("long", 0, 1),
		"name", counting("string", 0, 1),
		"description", counting("string", 0, 1),
		"price", counting("double", 0, 1),
	)
}

func purchasesSchema() string {
	return record("datagen.example.purchase",
		"id", counting("long", 0, 1),
		"item_type", oneOf("coat", "gloves", "hat", "scarf", "socks", "umbrella"),
		"quantity", between("long", 1, 6),
		"price_per_unit", `{"type":"bytes","logicalType":"decimal","precision":4,"scale":2,"arg.properties":{"range":{"min":5,"max":80}}}`,
	)
}

func transactionsSchema() string {
	return record("datagen.example.transactions",
		"transaction_id", counting("long", 1, 1),
		"card_id", between("long", 1, 21),
		"user_id", matching(`User_[1-9]`),
		"purchase_id", counting("long", 0, 1),
		"store_id", between("int", 1, 13),
	)
}

func storesSchema() string {
	return record("datagen.example.stores",
		"store_id", cycling(1, 13),
		"city", cities,
		"state", matching(`State_[1-9]`),
	)
}

func creditCardsSchema() string {
	return record("datagen.example.users",
		"card_id", cycling(1, 21),
		"card_number", between("long", 9999000000000000, 9999999999999999),
		"cvv", between("int", 100, 1000),
		"expiration_date", matching(`(0[1-9]|1[0-2])/3[0-5]`),
	)
}

func fleetMgmtDescriptionSchema() string {
	return record("fleet_mgmt.fleet_mgmt_description",
		"vehicle_id", between("int", 100, 600),
		"driver_name", fullNames,
		"license_plate", matching(`[A-Z]{3}-[0-9]{4}`),
	)
}

func fleetMgmtLocationSchema() string {
	return record("fleet_mgmt.fleet_mgmt_location",
		"vehicle_id", between("int", 100, 600),
		"location", record("location", "latitude", between("double", 45, 50), "longitude", between("double", 5, 15)),
		"ts", timestamps(60000),
	)
}

func fleetMgmtSensorsSchema() string {
	return record("fleet_mgmt.fleet_mgmt_sensors",
		"vehicle_id", between("int", 100, 600),
		"engine_temperature", between("int", 160, 240),
		"average_rpm", between("int", 900, 4500),
	)
}

func gamingGamesSchema() string {
	return record("gaming.gaming_games",
		"id", between("int", 1, 300),
		"room_name", matching(`(Puzzle|Racing|Strategy) (Easy|Medium|Hard)`),
		"created_date", timestamps(60000),
	)
}

func gamingPlayersSchema() string {
	return record("gaming.gaming_players",
		"player_id", cycling(1, 81),
		"player_name", fullNames,
		"ip", addresses,
	)
}

func gamingPlayerActivitySchema() string {
	return record("gaming.gaming_player_activity",
		"player_id", between("int", 1, 81),
		"game_room_id", between("int", 1, 300),
		"points", between("int", 0, 400),
		"coordinates", matching(`\[[0-9]{2},[0-9]{2}\]`),
	)
}

func pizzaOrdersSchema() string {
	return record("pizza_orders.pizza_orders",
		"store_id", between("int", 1, 13),
		"store_order_id", counting("int", 1, 1),
		"coupon_code", between("int", 100, 1000),
		"date", dates,
		"status", oneOf("accepted"),
		"order_lines", listOf(orderLine(), 1, 4),
	)
}

func pizzaOrdersCompletedSchema() string {
	return record("pizza_orders.pizza_orders_completed",
		"store_id", between("int", 1, 13),
		"store_order_id", counting("int", 1, 2),
		"date", dates,
		"status", oneOf("completed"),
		"rack_time_secs", between("int", 60, 300),
		"order_delivery_time_secs", between("int", 600, 2700),
	)
}

func pizzaOrdersCancelledSchema() string {
	return record("pizza_orders.pizza_orders_cancelled",
		"store_id", between("int", 1, 13),
		"store_order_id", counting("int", 2, 2),
		"date", dates,
		"status", oneOf("cancelled"),
	)
}

func shoesSchema() string {
	return record("shoes.shoe_product",
		"id", matching(`product-[1-9][0-9]`),
		"brand", matching(`Brand [A-H]`),
		"name", matching(`(Trail|Road|Court|City) (Runner|Walker) [1-9]00`),
		"sale_price", between("int", 2000, 20000),
		"rating", between("double", 0, 5),
	)
}

func shoeCustomersSchema() string {
	return record("shoes.shoe_customers",
		"id", matching(`customer-[1-9][0-9]`),
		"first_name", firstNames,
		"last_name", lastNames,
		"email", matching(`[a-z]{6}@example\.com`),
		"phone", matching(`555-01[0-9]{2}`),
		"street_address", matching(`[1-9][0-9]{0,2} (Oak|Mill|Lake) Road`),
		"state", matching(`State_[1-9]`),
		"zip_code", matching(`[0-9]{5}`),
		"country", oneOf("United States"),
		"country_code", oneOf("US"),
	)
}

func shoeOrdersSchema() string {
	return record("shoes.shoe_orders",
		"order_id", counting("int", 1, 1),
		"product_id", matching(`product-[1-9][0-9]`),
		"customer_id", matching(`customer-[1-9][0-9]`),
		"ts", timestamps(60000),
	)
}

func shoeClickstreamSchema() string {
	return record("shoes.shoe_clickstream",
		"product_id", matching(`product-[1-9][0-9]`),
		"user_id", matching(`customer-[1-9][0-9]`),
		"view_time", between("int", 2, 180),
		"page_url", matching(`https://example\.com/shoes/[1-9][0-9]`),
		"ip", addresses,
		"ts", timestamps(5000),
	)
}

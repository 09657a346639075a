package connect

// An EarlierDefault keeps existing connectors as they are when a plugin changes a default. The worker adds the property
// once to each config that was stored before the change. From then on it is an ordinary property, which `ottla doctor`
// lists and the user may remove.
type EarlierDefault struct {
	// Version is 1 for the defaults that a plugin changes first, and one more for each later release that changes some.
	// The worker stores the highest version among a config's plugins with the config.
	Version int
	// Property and Value must have the earlier effect in the previous release too, whose workers may share the group.
	Property, Value string
	// Applies, if set, reports whether the new default would change a connector. It must do no I/O. It is not called
	// for a config that has the property, and may get one that is invalid. It gets the connector's config, also in a
	// [Plugin].
	Applies func(Config) bool
	// Risk is what the earlier value can cause, as a clause.
	Risk string
}

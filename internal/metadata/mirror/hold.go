package mirror

import "slices"

// A Hold is one command's claim that a topic stays read-only. A switch-over makes the source's topics read-only before
// it promotes their copies in the standby, and undoes that if it is canceled.
//
// Two operators run `ottla standby promote`, and the first presses Ctrl-C. If the first command made the source
// writable again, the second command would go on to promote the copy, and both clusters would accept writes. So each
// command adds a hold and removes only its own, and a topic is read-only until its last hold is removed.
type Hold struct {
	// ID is chosen at random by the command. It is empty if the command has sent none, and only `ottla standby release`
	// removes such a hold.
	ID string `json:"id"`
	// Promoting means that the other cluster may have promoted the topic. A command sets it before it requests the
	// promotion, so that it is stored even if the command is killed then.
	Promoting bool `json:"promoting,omitempty"`
}

// HoldsWithout returns the holds of a topic, except for the hold with the given ID.
func (t Topic) HoldsWithout(id string) []Hold {
	holds := slices.Clone(t.Holds)
	// The stored state of a read-only topic may have no holds. Count that as a hold without an ID.
	if t.State == ReadOnly && len(holds) == 0 {
		holds = []Hold{{}}
	}
	return slices.DeleteFunc(holds, func(h Hold) bool { return h.ID == id })
}

// IsHeldBy reports whether a topic has been read-only ever since a command made it so. If the controller has stored no
// holds, it reports only whether the topic is read-only now.
func (t Topic) IsHeldBy(id string) bool {
	isOwn := func(h Hold) bool { return h.ID == id }
	return t.State == ReadOnly && (len(t.Holds) == 0 || slices.ContainsFunc(t.Holds, isOwn))
}

// MayBePromotedElsewhere reports whether another cluster may accept writes to a read-only topic.
func (t Topic) MayBePromotedElsewhere() bool {
	return slices.ContainsFunc(t.Holds, func(h Hold) bool { return h.Promoting })
}

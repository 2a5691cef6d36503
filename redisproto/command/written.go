package command

// Written lists the groups to which one client has written, for WAIT. The zero value is an empty list.
type Written []WrittenGroup

// WrittenGroup is a group, and the number of its last disaster recovery when the client last wrote to any group.
type WrittenGroup struct {
	Name       string
	Generation uint64
}

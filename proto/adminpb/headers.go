package adminpb

// MembersHeader, in the metadata of etcd's MemberList, asks for the members even from a proxy that otherwise lists the proxies.
const MembersHeader = "hawser-members"

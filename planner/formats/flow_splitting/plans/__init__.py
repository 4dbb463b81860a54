"""Plans of flow splitting as subflows, link loads, queue pairs and BGP routes, for export."""

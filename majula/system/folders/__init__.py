"""Access to the files below a folder, which no name can leave."""

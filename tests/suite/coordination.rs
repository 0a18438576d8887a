//! The commands with which programs coordinate: locks, queues, the other recipes, and shared configuration.

mod jobs;
mod lock;
mod lock_loss;
mod recipe_acl;
mod recipe_commands;
mod recipe_safety;
mod recipes;
mod shared_config;

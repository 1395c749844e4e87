//! The container of a role's leader: starting or adopting it, restarting it, and deploying another image.

use super::Role;
use crate::agent::config::ContainerConfig;
use crate::agent::engine::Engine;
use crate::agent::{Deployment, grant};
use crate::domains::leases::Held;

impl Role {
    /// The container's configuration, with the currently deployed image.
    pub(super) fn container(&self) -> Option<ContainerConfig> {
        Some(ContainerConfig { image: self.deployed.as_ref()?.image(), ..self.config.container.clone()? })
    }

    /// Makes the role's container run under this agent's grant, and returns its id. If agents share a container engine,
    /// this agent takes over the former leader's container.
    pub(super) async fn take_container(
        &self,
        held: &Held,
        engine: &Engine,
        config: &ContainerConfig,
    ) -> Result<String, String> {
        let folder = &self.tenure.folder;
        let mounted = engine.mounted(&self.tenure.of, &config.name).await?;
        let grant = held.check().map_err(|lost| lost.to_string())?;
        let claimed =
            grant::claim(folder, mounted.as_deref(), &self.shared.id).and_then(|()| grant::write(folder, &grant));
        claimed.map_err(|error| format!("cannot write its grant: {error}"))?;
        engine.ensure(&self.tenure.of, config, folder).await
    }

    /// Restarts the role's container if it has exited. Returns an error whenever the container was down, even if the
    /// restart succeeded.
    pub(super) async fn restart_if_exited(&self, held: &Held) -> Result<(), String> {
        let (Some(engine), Some(container)) = (&self.shared.engine, &self.container()) else { return Ok(()) };
        let trouble = |why: String| format!("container {}: {why}", container.name);
        if engine.runs(&self.tenure.of, &container.name).await.map_err(trouble)? || held.check().is_err() {
            return Ok(());
        }
        self.say(&format!("container {} has exited; restarting it", container.name));
        self.report_container(&self.take_container(held, engine, container).await.map_err(trouble)?);
        Err(trouble("it keeps exiting".into()))
    }

    /// Replaces the role's container by one with another image, if this agent still leads. Records the image at the
    /// clouds, so that later leaders use it too.
    pub(super) async fn deploy(&self, held: &Held, Deployment { image, done }: Deployment) {
        let deploy = async {
            let grant = held.check().map_err(|_| "not-leader")?;
            let (Some(engine), Some(container), Some(deployed)) =
                (&self.shared.engine, self.container(), &self.deployed)
            else {
                return Err("this role has no container here".to_owned());
            };
            let id = self.take_container(held, engine, &ContainerConfig { image: image.clone(), ..container }).await?;
            self.report_container(&id);
            Ok((id, deployed.record(&grant, image).await))
        };
        let _ = done.send(deploy.await);
    }

    fn report_container(&self, id: &str) {
        self.shared.update_standing(&self.config.name, |standing| {
            if let Some(owned) = &mut standing.owns {
                owned.container = Some(id.to_owned());
            }
        });
    }
}
